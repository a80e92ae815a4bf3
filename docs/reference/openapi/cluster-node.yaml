# The API of cluster-node. A test compares its routes with the program's own, in both directions, and checks its responses against this file.
openapi: 3.0.3
info:
  title: cluster-node
  description: Members, quorum and messages. Every response is `{success, error, data}`. Local callers can read without logging in.
  version: 0.7.0
  license:
    name: MIT
servers:
  - url: http://127.0.0.1:9480
    description: The default address.
paths:
  /api/v1/login:
    post:
      operationId: login
      summary: Logs in and returns a token for making changes
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required:
                - username
                - password
              properties:
                username:
                  type: string
                password:
                  type: string
      responses:
        '200':
          description: The token; also as the cookie `session`
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: object
                    required:
                      - token
                      - expires
                    properties:
                      token:
                        type: string
                      expires:
                        type: string
                        format: date-time
        '400':
          description: Invalid body
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: Wrong password
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '429':
          description: Too many wrong passwords from this address
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster:
    get:
      operationId: names
      summary: The name of this node's cluster
      responses:
        '200':
          description: One name
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: array
                    items:
                      type: string
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}:
    get:
      operationId: cluster
      summary: Quorum and nodes
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
        - name: tag
          in: query
          description: Only the peers that have all of these tags, each as KEY=VALUE
          schema:
            type: array
            items:
              type: string
      responses:
        '400':
          description: A tag is invalid
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '200':
          description: As this node sees it
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: object
                    required:
                      - quorum
                      - nodes
                    properties:
                      quorum:
                        type: boolean
                      tags:
                        $ref: '#/components/schemas/Tags'
                      nodes:
                        type: object
                        additionalProperties:
                          $ref: '#/components/schemas/Node'
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}/events:
    get:
      operationId: events
      summary: 'Streams server-sent events: message, join, leave, quorum, undelivered, api, query, log, gap'
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
        - name: Last-Event-ID
          in: header
          description: Resume after this event
          schema:
            type: string
      responses:
        '200':
          description: The event stream
          content:
            text/event-stream:
              schema:
                type: string
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: Too many streams
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}/broadcast:
    post:
      operationId: broadcast
      summary: Sends a message to all nodes
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/octet-stream:
            schema:
              type: string
              format: binary
        description: The message; its Content-Type is forwarded
      security:
        - token: []
        - session: []
        - {}
      responses:
        '200':
          description: Accepted
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: object
                    required:
                      - sequence
                      - accepted
                      - undelivered
                    properties:
                      sequence:
                        type: integer
                        format: int64
                      accepted:
                        type: array
                        items:
                          type: string
                      queued:
                        description: Those of the accepted nodes that are offline; missing if there are none
                        type: array
                        items:
                          type: string
                      undelivered:
                        type: array
                        items:
                          type: string
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: A window is full, a node has been unreachable for too long, or this node is shutting down
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '413':
          description: The message is too large
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}/send/{node}:
    post:
      operationId: send
      summary: Sends a message to one node
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
        - name: node
          in: path
          required: true
          description: The name of a node
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/octet-stream:
            schema:
              type: string
              format: binary
        description: The message; its Content-Type is forwarded
      security:
        - token: []
        - session: []
        - {}
      responses:
        '200':
          description: Accepted
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: object
                    required:
                      - sequence
                      - accepted
                      - undelivered
                    properties:
                      sequence:
                        type: integer
                        format: int64
                      accepted:
                        type: array
                        items:
                          type: string
                      queued:
                        description: Those of the accepted nodes that are offline; missing if there are none
                        type: array
                        items:
                          type: string
                      undelivered:
                        type: array
                        items:
                          type: string
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: A window is full, a node has been unreachable for too long, or this node is shutting down
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '413':
          description: The message is too large
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}/query/{query}:
    post:
      operationId: query
      summary: Asks all members, or those with some tags, and collects their replies
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
        - name: query
          in: path
          required: true
          description: The name of the query
          schema:
            type: string
        - name: tag
          in: query
          description: Only the nodes that have all of these tags, each as KEY=VALUE
          schema:
            type: array
            items:
              type: string
        - name: timeout
          in: query
          description: How long to wait for replies, from 10ms to 10m; 5s by default
          schema:
            type: string
      requestBody:
        required: false
        content:
          application/octet-stream:
            schema:
              type: string
              format: binary
        description: The payload
      security:
        - token: []
        - session: []
        - {}
      responses:
        '200':
          description: All have replied, or the timeout has passed
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    $ref: '#/components/schemas/Replies'
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '413':
          description: The body exceeds 64 KiB
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '400':
          description: The name or a parameter is invalid
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: Too many queries are open
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}/reply/{node}/{id}:
    post:
      operationId: reply
      summary: Replies to a query that came as an event
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
        - name: node
          in: path
          required: true
          description: The `from` of the event
          schema:
            type: string
        - name: id
          in: path
          required: true
          description: The `id` in its data
          schema:
            type: string
      requestBody:
        required: false
        content:
          application/octet-stream:
            schema:
              type: string
              format: binary
        description: The reply
      security:
        - token: []
        - session: []
        - {}
      responses:
        '200':
          description: Sent; the asking node drops it if it is late
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: object
                    required:
                      - node
                      - id
                    properties:
                      node:
                        type: string
                      id:
                        type: string
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '413':
          description: The body exceeds 64 KiB
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '400':
          description: The id is invalid
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: The asking node cannot be reached, or its window is full
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}/admin/{node}/{action}:
    post:
      operationId: admin
      summary: Acts on the link to a node (reconnect, admindown, adminup) or on its process (shutdown, reload). Any other action becomes an `api` event there
        there
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
        - name: node
          in: path
          required: true
          description: The name of a node
          schema:
            type: string
        - name: action
          in: path
          required: true
          description: The action
          schema:
            type: string
      requestBody:
        required: false
        content:
          application/octet-stream:
            schema:
              type: string
              format: binary
      security:
        - token: []
        - session: []
        - {}
      responses:
        '200':
          description: Done, or sent
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data: {}
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: A window is full, a node has been unreachable for too long, or this node is shutting down
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}/nodes/{node}:
    put:
      operationId: putNode
      summary: Adds or changes a peer
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
        - name: node
          in: path
          required: true
          description: The name of a node
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required:
                - addr
              properties:
                addr:
                  type: string
                key:
                  type: string
      security:
        - token: []
        - session: []
        - {}
      responses:
        '200':
          description: Done
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: object
                    required:
                      - name
                      - kept
                    properties:
                      name:
                        type: string
                      addr:
                        type: string
                      kept:
                        type: boolean
                        description: Always true, since the change survives a restart
        '503':
          description: The change cannot be saved, and so was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '400':
          description: Invalid address or key
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: A node cannot be its own peer
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    delete:
      operationId: deleteNode
      summary: Removes a peer
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
        - name: node
          in: path
          required: true
          description: The name of a node
          schema:
            type: string
      security:
        - token: []
        - session: []
        - {}
      responses:
        '200':
          description: Done
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: object
                    required:
                      - name
                      - kept
                    properties:
                      name:
                        type: string
                      addr:
                        type: string
                      kept:
                        type: boolean
                        description: Always true, since the change survives a restart
        '503':
          description: The change cannot be saved, and so was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}/settings:
    get:
      operationId: settings
      summary: The current settings, by flag name
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
      responses:
        '200':
          description: The settings
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: object
                    additionalProperties: {}
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    put:
      operationId: putSettings
      summary: 'Changes settings: all or none are applied'
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: {}
      security:
        - token: []
        - session: []
        - {}
      responses:
        '200':
          description: The current settings
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data:
                    type: object
                    additionalProperties: {}
        '503':
          description: The change cannot be saved, and so was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '400':
          description: A setting is invalid
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /api/v1/cluster/{name}/statedump:
    post:
      operationId: statedump
      summary: Returns and logs the node's full state
      parameters:
        - name: name
          in: path
          required: true
          description: This node's name
          schema:
            type: string
      security:
        - token: []
        - session: []
        - {}
      responses:
        '200':
          description: The state
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - error
                  - data
                properties:
                  success:
                    type: boolean
                  error:
                    type: string
                  data: {}
        '401':
          description: Not logged in
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: The token is invalid, or a required setting is missing
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such node
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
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
    Failure:
      type: object
      required:
        - success
        - error
        - data
      properties:
        success:
          type: boolean
        error:
          type: string
        data:
          type: object
          nullable: true
    Tags:
      type: object
      description: The tags of a node. Present only if it has any.
      additionalProperties:
        type: string
    Replies:
      type: object
      required:
        - replies
        - missing
      properties:
        replies:
          type: array
          items:
            type: object
            required:
              - node
            properties:
              node:
                type: string
              payload:
                type: string
              payload_base64:
                type: string
                description: In place of `payload`, if the reply is not UTF-8.
              error:
                type: string
                description: Present only if the node could not do what was asked.
        missing:
          type: array
          items:
            type: object
            required:
              - node
              - reason
            properties:
              node:
                type: string
              reason:
                type: string
    Node:
      type: object
      required:
        - name
        - addr
        - status
        - error
        - jointime
        - lag
        - packets
      properties:
        tags:
          $ref: '#/components/schemas/Tags'
        name:
          type: string
        addr:
          type: string
        status:
          type: string
          enum:
            - Offline
            - Authenticating
            - Online
            - Leaving
            - Stopping
        error:
          type: string
        jointime:
          type: string
          format: date-time
          nullable: true
        lag:
          type: integer
          format: int64
          nullable: true
        packets:
          type: integer
          format: int64
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: A login token, or the token in --api-token-file.
    session:
      type: apiKey
      in: cookie
      name: session
