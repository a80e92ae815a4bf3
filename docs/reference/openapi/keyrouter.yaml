# The API of keyrouter. A test compares its routes with the program's own, both ways, and its answers with what is said here.
openapi: 3.0.3
info:
  title: keyrouter
  description: Which nodes own a key. `Keyrouter-Generation` on an answer changes when the nodes of its service do.
  version: 0.1.0
  license:
    name: MIT
servers:
  - url: http://127.0.0.1:8080
    description: The default address.
paths:
  /service:
    get:
      operationId: services
      summary: The names of all services
      responses:
        '200':
          description: In the file's order
          content:
            application/json:
              schema:
                type: array
                items:
                  type: string
        '503':
          description: No services are loaded yet
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
    post:
      operationId: servicesByPost
      summary: The same
      responses:
        '200':
          description: In the file's order
          content:
            application/json:
              schema:
                type: array
                items:
                  type: string
        '503':
          description: No services are loaded yet
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /service/{name}:
    get:
      operationId: lookup
      summary: The nodes of a key, its owner first
      parameters:
        - name: name
          in: path
          required: true
          description: The service's name, percent-encoded; everything behind the route is the name
          schema:
            type: string
        - name: key
          in: query
          description: The key, any bytes
          schema:
            type: string
        - name: min
          in: query
          description: Fewer nodes than this are an error
          schema:
            type: integer
            format: int64
        - name: max
          in: query
          description: No more nodes than this
          schema:
            type: integer
            format: int64
      responses:
        '200':
          description: The nodes
          content:
            application/json:
              schema:
                type: array
                items:
                  type: string
        '400':
          description: The arguments are wrong, or there are not so many nodes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '404':
          description: There is no such service
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '503':
          description: No services are loaded yet
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
    post:
      operationId: lookupByPost
      summary: The same, with the arguments in the body
      parameters:
        - name: name
          in: path
          required: true
          description: The service's name, percent-encoded; everything behind the route is the name
          schema:
            type: string
      requestBody:
        required: false
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Lookup'
          application/x-www-form-urlencoded:
            schema:
              $ref: '#/components/schemas/Lookup'
          multipart/form-data:
            schema:
              $ref: '#/components/schemas/Lookup'
      responses:
        '200':
          description: The nodes
          content:
            application/json:
              schema:
                type: array
                items:
                  type: string
        '400':
          description: The arguments are wrong, or there are not so many nodes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '404':
          description: There is no such service
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '503':
          description: No services are loaded yet
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /batch/{name}:
    post:
      operationId: batch
      summary: The nodes of many keys
      parameters:
        - name: name
          in: path
          required: true
          description: The service's name, percent-encoded; everything behind the route is the name
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required:
                - keys
              properties:
                keys:
                  type: array
                  items:
                    type: string
                min:
                  type: integer
                  format: int64
                  default: 1
                max:
                  type: integer
                  format: int64
      responses:
        '200':
          description: The nodes by key, in the order of the request
          content:
            application/json:
              schema:
                type: object
                additionalProperties:
                  type: array
                  items:
                    type: string
        '400':
          description: The arguments are wrong, or there are not so many nodes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '404':
          description: There is no such service
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '503':
          description: No services are loaded yet
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /nodes/{name}:
    get:
      operationId: nodes
      summary: All nodes of a service, and since when
      parameters:
        - name: name
          in: path
          required: true
          description: The service's name, percent-encoded; everything behind the route is the name
          schema:
            type: string
      responses:
        '200':
          description: The service
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Service'
        '404':
          description: There is no such service
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '503':
          description: No services are loaded yet
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /confirm-empty/{name}:
    post:
      operationId: confirmEmpty
      summary: Has a service lose the nodes that are held for it
      parameters:
        - name: name
          in: path
          required: true
          description: The service's name, percent-encoded; everything behind the route is the name
          schema:
            type: string
      responses:
        '200':
          description: How many nodes it has now
          content:
            application/json:
              schema:
                type: object
                required: [name, nodes]
                properties:
                  name:
                    type: string
                  nodes:
                    type: integer
        '403':
          description: Only this host may do that, or who has the token or a certificate
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '404':
          description: No nodes are held for it
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '409':
          description: The services file cannot be loaded
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /livez:
    get:
      operationId: livez
      summary: Whether the process answers
      responses:
        '200':
          description: It does
          content:
            text/plain:
              schema:
                type: string
  /healthz:
    get:
      operationId: healthz
      summary: The same as /livez
      responses:
        '200':
          description: It does
          content:
            text/plain:
              schema:
                type: string
  /readyz:
    get:
      operationId: readyz
      summary: Whether it can do its work, condition by condition
      responses:
        '200':
          description: Ready
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Readiness'
        '503':
          description: Starting, draining, or a blocking condition fails
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Readiness'
  /metrics:
    get:
      operationId: metrics
      summary: Counters and gauges
      responses:
        '200':
          description: In Prometheus' text form
          content:
            text/plain:
              schema:
                type: string
  /version:
    get:
      operationId: version
      summary: Which program this is
      responses:
        '200':
          description: Name and version
          content:
            application/json:
              schema:
                type: object
                required:
                  - name
                  - version
                properties:
                  name:
                    type: string
                  version:
                    type: string
components:
  schemas:
    Readiness:
      type: object
      required:
        - ready
        - conditions
      properties:
        ready:
          type: boolean
        conditions:
          type: array
          items:
            type: object
            required:
              - name
              - ok
              - blocking
              - detail
            properties:
              name:
                type: string
              ok:
                type: boolean
              blocking:
                type: boolean
              detail:
                type: string
    Error:
      type: object
      required:
        - error
      properties:
        error:
          type: string
    Lookup:
      type: object
      properties:
        key:
          type: string
        min:
          type: integer
          format: int64
        max:
          type: integer
          format: int64
    Service:
      type: object
      required:
        - name
        - algorithm
        - generation
        - loaded_at
        - nodes
      properties:
        name:
          type: string
        algorithm:
          type: string
          enum:
            - ring
            - rendezvous
            - keyrouter-0.2
        generation:
          type: integer
          format: int64
        loaded_at:
          type: string
          format: date-time
        nodes:
          type: array
          items:
            type: object
            required:
              - address
              - weight
            properties:
              name:
                type: string
                description: Of nodes that have one in the file.
              address:
                type: string
              weight:
                type: number
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: The token of --api-token-file, where it is given.
