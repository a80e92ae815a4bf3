# The API of reception-agent. A test compares its routes with the program's own, in both directions, and checks its responses against this file.
openapi: 3.0.3
info:
  title: reception-agent serve
  description: 'Service discovery and leader election. Lists are long-polled with `wait` and `index`, or streamed with `Accept: text/event-stream`.'
  version: 0.7.0
  license:
    name: MIT
servers:
  - url: http://127.0.0.1:7130
    description: The default address.
paths:
  /v1/services:
    get:
      operationId: listNames
      summary: The names of services that have instances
      parameters:
        - name: wait
          in: query
          description: How long to wait for the index to change, such as `30s`
          schema:
            type: string
        - name: index
          in: query
          description: The last index that the caller saw
          schema:
            type: integer
            format: int64
      security:
        - {}
        - token: []
      responses:
        '200':
          description: The names
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Names'
        '503':
          description: The store has not responded yet, or a limit was reached; Retry-After says when to retry
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '401':
          description: The agent has a token, and the caller is not a trusted local user
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '400':
          description: Invalid name, id or body
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /v1/services/{name}:
    get:
      operationId: listService
      summary: The instances of a service; an unknown name is an empty list
      parameters:
        - name: name
          in: path
          required: true
          description: The name of the service
          schema:
            type: string
        - name: tag
          in: query
          description: Only the instances that have all of these tags. The index is then that of those instances.
          schema:
            type: array
            items:
              type: string
        - name: wait
          in: query
          description: How long to wait for the index to change, such as `30s`
          schema:
            type: string
        - name: index
          in: query
          description: The last index that the caller saw
          schema:
            type: integer
            format: int64
      security:
        - {}
        - token: []
      responses:
        '200':
          description: The list
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/List'
        '503':
          description: The store has not responded yet, or a limit was reached; Retry-After says when to retry
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '401':
          description: The agent has a token, and the caller is not a trusted local user
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '400':
          description: Invalid name, id or body
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /v1/services/{name}/{id}:
    put:
      operationId: putInstance
      summary: Registers, renews or changes an instance
      parameters:
        - name: name
          in: path
          required: true
          description: The name of the service
          schema:
            type: string
        - name: id
          in: path
          required: true
          description: The id of the instance or candidate
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Instance'
      security:
        - token: []
        - {}
      responses:
        '200':
          description: Registered
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Registered'
        '202':
          description: Accepted by this agent, but not yet in the store
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Registered'
        '503':
          description: The store has not responded yet, or a limit was reached; Retry-After says when to retry
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '400':
          description: Invalid name, id or body
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
    delete:
      operationId: deleteInstance
      summary: Deregisters an instance
      parameters:
        - name: name
          in: path
          required: true
          description: The name of the service
          schema:
            type: string
        - name: id
          in: path
          required: true
          description: The id of the instance or candidate
          schema:
            type: string
      security:
        - token: []
        - {}
      responses:
        '204':
          description: Removed
        '404':
          description: Not registered with this agent
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '503':
          description: The store has not responded yet, or a limit was reached; Retry-After says when to retry
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '400':
          description: Invalid name, id or body
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /v1/services/{name}/{id}/heartbeat:
    post:
      operationId: heartbeat
      summary: Renews an instance's registration
      parameters:
        - name: name
          in: path
          required: true
          description: The name of the service
          schema:
            type: string
        - name: id
          in: path
          required: true
          description: The id of the instance or candidate
          schema:
            type: string
      security:
        - token: []
        - {}
      responses:
        '200':
          description: Registered
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Registered'
        '202':
          description: Accepted by this agent, but not yet in the store
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Registered'
        '404':
          description: Not registered with this agent
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '503':
          description: The store has not responded yet, or a limit was reached; Retry-After says when to retry
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '400':
          description: Invalid name, id or body
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /v1/leader/{name}:
    get:
      operationId: leader
      summary: The current leader
      parameters:
        - name: name
          in: path
          required: true
          description: The name of the service
          schema:
            type: string
      security:
        - {}
        - token: []
      responses:
        '200':
          description: The leader, or null
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Leader'
        '409':
          description: The agent was started without `--backend`
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '503':
          description: The store has not responded yet, or a limit was reached; Retry-After says when to retry
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '401':
          description: The agent has a token, and the caller is not a trusted local user
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '400':
          description: Invalid name, id or body
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
    post:
      operationId: candidate
      summary: Joins the election, or renews the candidacy
      parameters:
        - name: name
          in: path
          required: true
          description: The name of the service
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Candidate'
      security:
        - token: []
        - {}
      responses:
        '200':
          description: Whether this candidate is the leader
          content:
            application/json:
              schema:
                type: object
                required:
                  - leader
                  - token
                properties:
                  leader:
                    type: boolean
                  token:
                    type: integer
                    format: int64
        '409':
          description: The candidate has already joined with different values, or the agent was started without `--backend`
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '503':
          description: The store has not responded yet, or a limit was reached; Retry-After says when to retry
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '400':
          description: Invalid name, id or body
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
  /v1/leader/{name}/{id}:
    delete:
      operationId: resign
      summary: Leaves the candidate queue
      parameters:
        - name: name
          in: path
          required: true
          description: The name of the service
          schema:
            type: string
        - name: id
          in: path
          required: true
          description: The id of the instance or candidate
          schema:
            type: string
      security:
        - token: []
        - {}
      responses:
        '204':
          description: Removed
        '404':
          description: Not registered with this agent
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '503':
          description: The store has not responded yet, or a limit was reached; Retry-After says when to retry
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '400':
          description: Invalid name, id or body
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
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
    Names:
      type: object
      required:
        - services
        - index
      properties:
        services:
          type: array
          items:
            type: string
        index:
          type: integer
          format: int64
        stale:
          type: boolean
        age_ms:
          type: integer
          format: int64
    Member:
      type: object
      required:
        - id
      properties:
        id:
          type: string
        address:
          type: string
        port:
          type: integer
          format: int64
        attributes:
          type: object
          additionalProperties:
            type: string
    List:
      type: object
      required:
        - name
        - services
        - index
        - stale
        - age_ms
      properties:
        name:
          type: string
        services:
          type: array
          items:
            $ref: '#/components/schemas/Member'
        index:
          type: integer
          format: int64
        stale:
          type: boolean
        age_ms:
          type: integer
          format: int64
    Instance:
      type: object
      required:
        - address
        - port
      properties:
        address:
          type: string
        port:
          type: integer
          format: int64
        attributes:
          type: object
          additionalProperties:
            type: string
        tags:
          type: array
          description: Added to the attribute `tags`, where lists show them with commas between them.
          maxItems: 64
          items:
            type: string
            minLength: 1
            maxLength: 255
        ttl:
          type: string
    Registered:
      type: object
      required:
        - name
        - id
        - registered
        - ttl_ms
      properties:
        name:
          type: string
        id:
          type: string
        registered:
          type: boolean
        ttl_ms:
          type: integer
          format: int64
        error:
          type: string
    Candidate:
      type: object
      required:
        - id
      properties:
        id:
          type: string
        ttl:
          type: string
        address:
          type: string
        port:
          type: integer
          format: int64
        attributes:
          type: object
          additionalProperties:
            type: string
    Leader:
      type: object
      required:
        - name
        - leader
        - token
      properties:
        name:
          type: string
        leader:
          type: object
          required:
            - id
          properties:
            id:
              type: string
            address:
              type: string
            port:
              type: integer
              format: int64
            attributes:
              type: object
              additionalProperties:
                type: string
          nullable: true
        token:
          type: integer
          format: int64
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: The token in --api-token-file, if that is set.
