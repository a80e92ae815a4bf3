# The API of keyrouter. A test compares its routes with the program's own, in both directions, and checks its responses against this file.
openapi: 3.0.3
info:
  title: keyrouter
  description: Looks up which nodes own a key. The `Keyrouter-Generation` response header changes when the service's nodes change.
  version: 0.7.0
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
          description: The names, in file order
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
      summary: The same as GET
      responses:
        '200':
          description: The names, in file order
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
      summary: The nodes for a key, owner first
      parameters:
        - name: name
          in: path
          required: true
          description: The service name, percent-encoded; the whole rest of the path is the name
          schema:
            type: string
        - name: key
          in: query
          description: The key, any bytes; required unless the header has it, or the algorithm is keyrouter-0.2
          schema:
            type: string
        - name: Keyrouter-Key
          in: header
          description: The key, byte for byte; overrides any other
          schema:
            type: string
        - name: min
          in: query
          description: Minimum number of nodes; fewer is an error
          schema:
            type: integer
            format: int64
        - name: max
          in: query
          description: Maximum number of nodes to return
          schema:
            type: integer
            format: int64
      responses:
        '200':
          description: The nodes
          headers:
            Keyrouter-Node:
              description: The owner's address
              schema:
                type: string
            Keyrouter-Next-Node:
              description: The second address, if the list has one
              schema:
                type: string
            Keyrouter-Shard:
              description: The owner's shard, if it is one
              schema:
                type: string
          content:
            application/json:
              schema:
                type: array
                items:
                  type: string
        '400':
          description: Invalid arguments, or fewer nodes than `min`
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
      summary: The same as GET, with the arguments in the body
      parameters:
        - name: name
          in: path
          required: true
          description: The service name, percent-encoded; the whole rest of the path is the name
          schema:
            type: string
        - name: Keyrouter-Key
          in: header
          description: The key, byte for byte; overrides any other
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
          headers:
            Keyrouter-Node:
              description: The owner's address
              schema:
                type: string
            Keyrouter-Next-Node:
              description: The second address, if the list has one
              schema:
                type: string
            Keyrouter-Shard:
              description: The owner's shard, if it is one
              schema:
                type: string
          content:
            application/json:
              schema:
                type: array
                items:
                  type: string
        '400':
          description: Invalid arguments, or fewer nodes than `min`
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
      summary: The nodes for many keys
      parameters:
        - name: name
          in: path
          required: true
          description: The service name, percent-encoded; the whole rest of the path is the name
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
          description: The nodes by key, in request order
          content:
            application/json:
              schema:
                type: object
                additionalProperties:
                  type: array
                  items:
                    type: string
        '400':
          description: Invalid arguments, or fewer nodes than `min`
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
      summary: All nodes of a service, and when they were loaded
      parameters:
        - name: name
          in: path
          required: true
          description: The service name, percent-encoded; the whole rest of the path is the name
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
      summary: Drops the nodes that --hold-empty keeps for a service
      parameters:
        - name: name
          in: path
          required: true
          description: The service name, percent-encoded; the whole rest of the path is the name
          schema:
            type: string
      responses:
        '200':
          description: The service's new node count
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
          description: Allowed only for trusted users of this host, or with the token or a client certificate
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '404':
          description: No nodes are held for this service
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
      summary: Liveness check
      responses:
        '200':
          description: The process is alive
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
          description: The process is alive
          content:
            text/plain:
              schema:
                type: string
  /readyz:
    get:
      operationId: readyz
      summary: Readiness check, with each condition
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
          description: Prometheus text format
          content:
            text/plain:
              schema:
                type: string
  /version:
    get:
      operationId: version
      summary: Program name and version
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
            - ketama
            - ketama-fnv1a_64
            - ketama-fnv1_64
            - ketama-fnv1a_32
            - ketama-fnv1_32
            - ketama-murmur
            - ketama-crc32a
            - ketama-one_at_a_time
        hash_tag:
          type: string
          description: The two characters that enclose the hashed part of a key. Present only if the file sets them.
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
                description: Present only if the file names the node.
              shard:
                type: string
                description: Present only if the node is a shard.
              zone:
                type: string
                description: Present only if the file gives the node a zone.
              address:
                type: string
              weight:
                type: number
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: The token in --api-token-file, if that is set.
