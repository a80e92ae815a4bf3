# The API of spawn-proxy. A test compares its routes with the program's own, both ways, and its responses with what is said here.
openapi: 3.0.3
info:
  title: 'spawn-proxy: the API'
  description: Nodes, queues and writes. JSON is wrapped in the envelope `{duration, took, data}`; a trailing slash is ignored;
    `?pretty=true` indents. Among several proxies, the leader executes the requests about nodes and writes. Without one they get
    503, except that the lists of nodes and queues are the last known ones, with the header `Spawn-Stale`.
  version: 0.7.0
  license:
    name: MIT
servers:
  - url: http://127.0.0.1:7118
    description: The default address.
paths:
  /info:
    get:
      operationId: info
      summary: Release and runtime
      responses:
        '200':
          description: Version and runtime information
          content:
            application/json:
              schema:
                type: object
  /list:
    get:
      operationId: help
      summary: This list of routes
      responses:
        '200':
          description: Plain text
          content:
            text/plain:
              schema:
                type: string
  /list/nodes:
    get:
      operationId: helpNodes
      summary: Help on the node routes
      responses:
        '200':
          description: Plain text
          content:
            text/plain:
              schema:
                type: string
  /list/nodes/get:
    get:
      operationId: helpNodesGet
      summary: How to read nodes
      responses:
        '200':
          description: Plain text
          content:
            text/plain:
              schema:
                type: string
  /list/nodes/set:
    get:
      operationId: helpNodesSet
      summary: How to add and change nodes
      responses:
        '200':
          description: Plain text
          content:
            text/plain:
              schema:
                type: string
  /list/nodes/delete:
    get:
      operationId: helpNodesDelete
      summary: How to remove nodes
      responses:
        '200':
          description: Plain text
          content:
            text/plain:
              schema:
                type: string
  /login:
    post:
      operationId: login
      summary: Logs in with a username and password
      description: The token is also set as the cookie `spawn`. With `auth.type` guest, everybody gets a token, which grants no access.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/Credentials'
          application/x-www-form-urlencoded:
            schema:
              $ref: '#/components/schemas/Credentials'
      responses:
        '200':
          description: Logged in
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                  - token
                properties:
                  success:
                    type: boolean
                  token:
                    type: string
        '401':
          description: Wrong username or password
          content:
            application/json:
              schema:
                type: object
        '429':
          description: Too many failed logins; Retry-After says how long to wait
          content:
            application/json:
              schema:
                type: object
        '503':
          description: Too many concurrent logins, or the LDAP directory is unavailable
          content:
            application/json:
              schema:
                type: object
  /login/{token}:
    get:
      operationId: session
      summary: The user who is logged in with this token
      parameters:
        - name: token
          in: path
          required: true
          description: The token, or the word `cookie` for the one in the cookie
          schema:
            type: string
      responses:
        '200':
          description: The user
          content:
            application/json:
              schema:
                type: object
                required:
                  - info
                  - success
                properties:
                  info:
                    $ref: '#/components/schemas/Person'
                  success:
                    type: boolean
        '400':
          description: Malformed token
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: Unknown or expired token
          content:
            application/json:
              schema:
                type: object
  /logout/{token}:
    delete:
      operationId: logout
      summary: Logs out
      parameters:
        - name: token
          in: path
          required: true
          description: The token, or the word `cookie` for the one in the cookie
          schema:
            type: string
      responses:
        '200':
          description: Logged out
          content:
            application/json:
              schema:
                type: object
                required:
                  - success
                properties:
                  success:
                    type: boolean
        '400':
          description: Malformed token
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: Unknown or expired token
          content:
            application/json:
              schema:
                type: object
  /nodes:
    get:
      operationId: nodes
      summary: All nodes
      responses:
        '200':
          description: The nodes
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
    put:
      operationId: putNodes
      summary: Adds or changes the listed nodes; others are unchanged
      parameters:
        - name: discard
          in: query
          description: '`true`: discard the pending writes of a node that is removed, deactivated or replaced'
          schema:
            type: boolean
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: array
              items:
                $ref: '#/components/schemas/Node'
      security:
        - token: []
        - {}
      responses:
        '202':
          description: The nodes named in the request
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      busy:
                        type: array
                        description: Nodes in maintenance that still work on a write
                        items:
                          type: string
                      warning:
                        type: string
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The change would discard or reorder writes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    delete:
      operationId: deleteNodes
      summary: Removes all nodes
      parameters:
        - name: discard
          in: query
          description: '`true`: discard the pending writes of a node that is removed, deactivated or replaced'
          schema:
            type: boolean
      security:
        - token: []
        - {}
      responses:
        '200':
          description: How many writes were dropped
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - success
                    properties:
                      success:
                        type: boolean
                      discarded:
                        type: integer
                        format: int64
        '409':
          description: The change would discard or reorder writes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}:
    get:
      operationId: nodesOfHost
      summary: The nodes of a host
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
      responses:
        '200':
          description: The nodes
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    delete:
      operationId: deleteNodesOfHost
      summary: Removes the nodes of a host
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: discard
          in: query
          description: '`true`: discard the pending writes of a node that is removed, deactivated or replaced'
          schema:
            type: boolean
      security:
        - token: []
        - {}
      responses:
        '200':
          description: How many writes were dropped
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - success
                    properties:
                      success:
                        type: boolean
                      discarded:
                        type: integer
                        format: int64
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The change would discard or reorder writes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}:
    get:
      operationId: node
      summary: One node
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
      responses:
        '200':
          description: The node
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    put:
      operationId: putNode
      summary: Adds a node, or changes the fields given in the body
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
        - name: discard
          in: query
          description: '`true`: discard the pending writes of a node that is removed, deactivated or replaced'
          schema:
            type: boolean
      requestBody:
        required: true
        content:
          application/json:
            schema:
              $ref: '#/components/schemas/NodeChange'
      security:
        - token: []
        - {}
      responses:
        '201':
          description: Created
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '202':
          description: Changed
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      busy:
                        type: array
                        description: Nodes in maintenance that still work on a write
                        items:
                          type: string
                      warning:
                        type: string
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The change would discard or reorder writes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    delete:
      operationId: deleteNode
      summary: Removes a node
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
        - name: discard
          in: query
          description: '`true`: discard the pending writes of a node that is removed, deactivated or replaced'
          schema:
            type: boolean
      security:
        - token: []
        - {}
      responses:
        '200':
          description: How many writes were dropped
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - success
                    properties:
                      success:
                        type: boolean
                      discarded:
                        type: integer
                        format: int64
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The change would discard or reorder writes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/sync:
    post:
      operationId: sync
      summary: Resends writes from the log to a node
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
        - name: from
          in: query
          description: A sequence number, or `start`
          schema:
            type: string
          required: true
        - name: repeat
          in: query
          description: Whether the node may get a write that it has already
          schema:
            type: boolean
      security:
        - token: []
        - {}
      responses:
        '202':
          description: The node's queue
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Queue'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The change would discard or reorder writes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '410':
          description: The log does not go back that far
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/drain:
    post:
      operationId: drain
      summary: Stops reads to a node, and puts it into maintenance once its pending writes are delivered
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
      security:
        - token: []
        - {}
      responses:
        '202':
          description: The node's queue
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Queue'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The change would discard or reorder writes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/clone:
    post:
      operationId: beginClone
      summary: Copies another node's data to this node
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
        - name: from
          in: query
          required: true
          description: HOST:PORT of the node whose data is copied
          schema:
            type: string
      security:
        - token: []
        - {}
      responses:
        '202':
          description: The target node; the clone has started
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The target is active, or one of the nodes is parked or in another clone
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    delete:
      operationId: giveUpClone
      summary: Cancels a clone
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
      security:
        - token: []
        - {}
      responses:
        '200':
          description: How many pending writes were discarded
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - success
                    properties:
                      success:
                        type: boolean
                      discarded:
                        type: integer
                        format: int64
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: No clone to this node is in progress
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/clone/done:
    post:
      operationId: finishClone
      summary: Confirms that the data was copied, and activates the node
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
      security:
        - token: []
        - {}
      responses:
        '202':
          description: The node, now active
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The data is not ready or has changed, or no clone is in progress
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/in-sync:
    post:
      operationId: declareInSync
      summary: Declares that the node has the right data
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
      security:
        - token: []
        - {}
      responses:
        '200':
          description: The node, which serves clients again
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The node is inactive
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/primary:
    post:
      operationId: makePrimary
      summary: Makes the node the primary
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
      security:
        - token: []
        - {}
      responses:
        '200':
          description: The node, now primary
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Node'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The node does not serve clients
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/translations:
    get:
      operationId: exportTranslations
      summary: Exports the node's own values for those that clients know
      parameters:
        - name: host
          in: path
          required: true
          description: The node's host; an IPv6 address in brackets
          schema:
            type: string
        - name: port
          in: path
          required: true
          description: The node's port
          schema:
            type: integer
            minimum: 1
            maximum: 65535
      security:
        - token: []
        - {}
      responses:
        '200':
          description: One JSON object a line, with kind, public and own
          content:
            text/plain:
              schema:
                type: string
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /status:
    get:
      operationId: status
      summary: Each node, each proxy and Redis, and whether any one machine can be lost now
      responses:
        '200':
          description: The status
          content:
            application/json:
              schema:
                type: object
                required: [duration, took, data]
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required: [can_lose_a_machine, advice, parts, checks]
                    properties:
                      can_lose_a_machine:
                        type: boolean
                      advice:
                        type: string
                      parts:
                        type: array
                        items:
                          type: object
                          required: [kind, name, ok, state, detail]
                          properties:
                            kind:
                              type: string
                              enum: [node, proxy, redis, sentinel, table]
                            name:
                              type: string
                            ok:
                              type: boolean
                            state:
                              type: string
                            detail:
                              type: string
                            summary:
                              type: string
                            node_name:
                              type: string
                            up:
                              type: boolean
                            resending:
                              type: boolean
                            advice:
                              type: array
                              items:
                                type: object
                                required: [text]
                                properties:
                                  text:
                                    type: string
                                  repair:
                                    type: object
                                    required: [action]
                                    properties:
                                      action:
                                        type: string
                                        enum: [replace, resend, retry, in-sync, activate, finish-clone, cancel-clone, forget]
                                      node:
                                        type: string
                                      nodes:
                                        type: array
                                        items:
                                          type: string
                                      with:
                                        type: string
                                      from:
                                        type: integer
                                        format: int64
                      checks:
                        type: array
                        items:
                          type: object
                          required: [code, result, findings]
                          properties:
                            code:
                              type: string
                            result:
                              type: string
                              enum: [passed, warning, failed, unknown]
                            findings:
                              type: array
                              items:
                                type: string
  /absent-nodes:
    get:
      operationId: absentNodes
      summary: The inactive and removed nodes that the log remembers
      responses:
        '200':
          description: The absent nodes
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/AbsentNode'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
  /absent-nodes/{node}:
    delete:
      operationId: forgetAbsentNode
      summary: Removes what is kept of an absent node, including its translation table
      parameters:
        - name: node
          in: path
          required: true
          description: HOST:PORT
          schema:
            type: string
      security:
        - token: []
        - {}
      responses:
        '200':
          description: How many pairs were removed
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - success
                    properties:
                      success:
                        type: boolean
                      translations:
                        type: integer
                        format: int64
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /queues:
    get:
      operationId: queues
      summary: The queue of each active node
      responses:
        '200':
          description: The queues
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Queue'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
  /queues/{node}:
    delete:
      operationId: discardQueue
      summary: Discards a node's pending writes
      parameters:
        - name: node
          in: path
          required: true
          description: HOST:PORT
          schema:
            type: string
      security:
        - token: []
        - {}
      responses:
        '200':
          description: How many writes were dropped
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - success
                    properties:
                      success:
                        type: boolean
                      discarded:
                        type: integer
                        format: int64
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /pause:
    post:
      operationId: pause
      summary: Stores no new writes, and begins no refill or healing
      security:
        - token: []
        - {}
      responses:
        '200':
          description: Writes are paused
          content:
            application/json:
              schema:
                type: object
                required: [duration, took, data]
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required: [paused]
                    properties:
                      paused:
                        type: boolean
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: The pause cannot be stored
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    delete:
      operationId: resume
      summary: Ends the pause
      security:
        - token: []
        - {}
      responses:
        '200':
          description: Writes are accepted again
          content:
            application/json:
              schema:
                type: object
                required: [duration, took, data]
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required: [paused]
                    properties:
                      paused:
                        type: boolean
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: The end of the pause cannot be stored
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /snapshot:
    post:
      operationId: snapshot
      summary: Makes a snapshot in the log's directory, for `spawn-proxy backup`
      security:
        - token: []
        - {}
      responses:
        '200':
          description: The name of the snapshot's folder
          content:
            application/json:
              schema:
                type: object
                required: [duration, took, data]
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required: [folder]
                    properties:
                      folder:
                        type: string
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The log is in Redis, or its disk has failed
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /updates:
    get:
      operationId: updates
      summary: The newest writes, newest first
      parameters:
        - name: node
          in: query
          description: 'HOST:PORT: filter by this node'
          schema:
            type: string
        - name: state
          in: query
          description: Filter by state
          schema:
            type: string
            enum:
              - pending
              - delivered
              - dead
              - discarded
              - rejected
        - name: limit
          in: query
          description: Maximum number of results
          schema:
            type: integer
            default: 100
            maximum: 1000
      responses:
        '200':
          description: The writes
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Update'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: This local user may not see clients' requests
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /updates/{sequence}:
    get:
      operationId: update
      summary: One write
      parameters:
        - name: sequence
          in: path
          required: true
          description: The number in Spawn-Sequence
          schema:
            type: integer
            format: int64
      responses:
        '200':
          description: The write
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Update'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: This local user may not see clients' requests
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /dead-letters:
    get:
      operationId: deadLetters
      summary: Lists dead letters (writes whose delivery was abandoned)
      parameters:
        - name: node
          in: query
          description: 'HOST:PORT: filter by this node'
          schema:
            type: string
      responses:
        '200':
          description: The dead letters, by node and sequence
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/DeadLetter'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '403':
          description: This local user may not see clients' requests
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    delete:
      operationId: deleteDeadLetters
      summary: Deletes dead letters permanently
      parameters:
        - name: node
          in: query
          description: 'HOST:PORT: filter by this node'
          schema:
            type: string
      security:
        - token: []
        - {}
      responses:
        '200':
          description: How many writes were dropped
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - success
                    properties:
                      success:
                        type: boolean
                      discarded:
                        type: integer
                        format: int64
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /dead-letters/retry:
    post:
      operationId: retryDeadLetters
      summary: Requeues all dead letters, in order
      parameters:
        - name: node
          in: query
          description: 'HOST:PORT: filter by this node'
          schema:
            type: string
        - name: reorder
          in: query
          description: '`true`: retry even if a write that must follow it was already delivered'
          schema:
            type: boolean
      security:
        - token: []
        - {}
      responses:
        '202':
          description: The requeued dead letters; `refused` lists the others
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/DeadLetter'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /dead-letters/{node}/{sequence}:
    delete:
      operationId: deleteDeadLetter
      summary: Deletes one dead letter permanently
      parameters:
        - name: node
          in: path
          required: true
          description: HOST:PORT
          schema:
            type: string
        - name: sequence
          in: path
          required: true
          description: The number in Spawn-Sequence
          schema:
            type: integer
            format: int64
      security:
        - token: []
        - {}
      responses:
        '200':
          description: How many writes were dropped
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - success
                    properties:
                      success:
                        type: boolean
                      discarded:
                        type: integer
                        format: int64
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /dead-letters/{node}/{sequence}/retry:
    post:
      operationId: retryDeadLetter
      summary: Requeues one dead letter
      parameters:
        - name: node
          in: path
          required: true
          description: HOST:PORT
          schema:
            type: string
        - name: sequence
          in: path
          required: true
          description: The number in Spawn-Sequence
          schema:
            type: integer
            format: int64
        - name: reorder
          in: query
          description: '`true`: retry even if a write that must follow it was already delivered'
          schema:
            type: boolean
      security:
        - token: []
        - {}
      responses:
        '202':
          description: Requeued
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/DeadLetter'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '400':
          description: Invalid parameter
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '404':
          description: There is no such record
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: The change would discard or reorder writes
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: The change could not be saved to disk, so it was not applied
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /divergences:
    get:
      operationId: divergences
      summary: Writes to which nodes responded differently
      responses:
        '200':
          description: The divergences, by sequence
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/Divergence'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
                      refused:
                        type: array
                        items:
                          type: object
        '403':
          description: This local user may not see clients' requests
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /divergences/reads:
    get:
      operationId: readDivergences
      summary: Reads to which nodes with the same writes responded differently
      responses:
        '200':
          description: The divergences, newest last
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - results
                      - success
                      - total
                    properties:
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/ReadDivergence'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
        '403':
          description: This local user may not see clients' requests
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /verify:
    post:
      operationId: verify
      summary: Requests a path from all active nodes and compares their responses
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required:
                - path
              properties:
                path:
                  type: string
                headers:
                  type: object
                  additionalProperties:
                    type: string
      security:
        - token: []
        - {}
      responses:
        '200':
          description: The response of each node
          content:
            application/json:
              schema:
                type: object
                required:
                  - duration
                  - took
                  - data
                properties:
                  duration:
                    type: integer
                    format: int64
                  took:
                    type: string
                  data:
                    type: object
                    required:
                      - equal
                      - results
                      - success
                      - total
                    properties:
                      equal:
                        type: boolean
                        nullable: true
                      results:
                        type: array
                        items:
                          $ref: '#/components/schemas/VerifyRow'
                      success:
                        type: boolean
                      total:
                        type: integer
                        format: int64
        '400':
          description: The body does not specify a valid request
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, for this local user, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: Too many comparisons are in progress
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /events:
    get:
      operationId: events
      summary: 'Streams changes as server-sent events: begin, node, health, queue, update, dead-letter, divergence, read-divergence, rates'
      responses:
        '200':
          description: The event stream
          content:
            text/event-stream:
              schema:
                type: string
        '403':
          description: This local user may not see clients' requests
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: 16 event streams are already open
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
      parameters:
        - name: format
          in: query
          description: '`table` for a text table, `json` for a map by node; the default is Prometheus text format'
          schema:
            type: string
            enum:
              - table
              - json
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
    Credentials:
      type: object
      required:
        - username
        - password
      properties:
        username:
          type: string
        password:
          type: string
    Person:
      type: object
      required:
        - UID
        - Name
        - Email
        - Groups
      properties:
        UID:
          type: string
        Name:
          type: object
          required:
            - First
            - Last
          properties:
            First:
              type: string
            Last:
              type: string
        Email:
          type: string
        Groups:
          type: array
          nullable: true
          items:
            type: string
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
        - duration
        - took
        - data
      properties:
        duration:
          type: integer
          format: int64
        took:
          type: string
        data:
          type: object
          required:
            - error
            - info
            - message
            - success
          properties:
            error:
              type: integer
              format: int64
            info:
              type: string
            message:
              type: string
            success:
              type: boolean
    Node:
      type: object
      required:
        - host
        - port
        - priority
        - active
        - maintenance
      properties:
        host:
          type: string
        port:
          type: integer
          format: int64
        name:
          type: string
          description: Stays when the address changes. Present if the node has one.
        priority:
          type: integer
          format: int64
        active:
          type: boolean
        maintenance:
          type: boolean
        tls:
          type: boolean
        draining:
          type: boolean
        missing:
          type: boolean
        clone:
          $ref: '#/components/schemas/Clone'
        primary:
          type: boolean
        sync:
          $ref: '#/components/schemas/Sync'
        check_error:
          type: string
          description: Why the health check fails. Present while the node is used because no other node passes.
    Sync:
      type: object
      required:
        - state
        - message
      properties:
        state:
          type: string
          enum: [out-of-sync, in-doubt, probation, unchecked]
        message:
          type: string
        sequence:
          type: integer
          format: int64
        reason:
          type: string
          enum: [status, ids, body, dead-letter, repeated, unproven, broke-off, rejected, data, state, table-full, lost, missed,
            new, used-up, unlearnt]
        answers:
          type: object
          additionalProperties:
            type: integer
        since:
          type: string
          format: date-time
        next:
          type: string
    AbsentNode:
      type: object
      required:
        - node
        - translations
        - first_missed
        - catches_up
      properties:
        node:
          type: string
        name:
          type: string
        translations:
          type: integer
          format: int64
        first_missed:
          type: integer
          nullable: true
          format: int64
        catches_up:
          type: boolean
    Clone:
      type: object
      required:
        - state
        - message
      properties:
        state:
          type: string
          enum:
            - waiting
            - copying
            - failed
        from:
          type: string
        sequence:
          type: integer
          format: int64
        seconds:
          type: integer
          format: int64
        percent:
          type: integer
          format: int64
        message:
          type: string
          nullable: true
    NodeChange:
      type: object
      properties:
        host:
          type: string
        port:
          type: integer
          format: int64
        name:
          type: string
          description: An empty string removes the name.
        priority:
          type: integer
          format: int64
        active:
          type: boolean
        maintenance:
          type: boolean
        tls:
          type: boolean
    Queue:
      type: object
      required:
        - node
        - state
        - pending
        - bytes
        - oldest_seconds
        - cursor
        - last_error
        - limited_by
      properties:
        node:
          type: string
        state:
          type: string
          enum:
            - flowing
            - waiting
            - maintenance
            - out-of-sync
            - parked
            - cloning
        pending:
          type: integer
          format: int64
        bytes:
          type: integer
          format: int64
        oldest_seconds:
          type: number
        cursor:
          type: integer
          format: int64
        last_error:
          type: string
          nullable: true
        limited_by:
          type: string
          nullable: true
          enum:
            - order
            - null
        sync:
          $ref: '#/components/schemas/Sync'
    Update:
      type: object
      required:
        - sequence
        - id
        - method
        - path
        - bytes
        - received
        - nodes
      properties:
        sequence:
          type: integer
          format: int64
        id:
          type: string
        method:
          type: string
        path:
          type: string
        bytes:
          type: integer
          format: int64
        received:
          type: string
          format: date-time
        nodes:
          type: object
          additionalProperties:
            type: object
            required:
              - state
              - attempts
              - status
              - error
            properties:
              state:
                type: string
              attempts:
                type: integer
                format: int64
              status:
                type: integer
                format: int64
                nullable: true
              error:
                type: string
                nullable: true
    DeadLetter:
      type: object
      required:
        - node
        - sequence
        - method
        - path
      properties:
        node:
          type: string
        sequence:
          type: integer
          format: int64
        id:
          type: string
        method:
          type: string
        path:
          type: string
        attempts:
          type: integer
          format: int64
        status:
          type: integer
          format: int64
          nullable: true
        error:
          type: string
          nullable: true
        since:
          type: string
          format: date-time
    Divergence:
      type: object
      required:
        - sequence
        - method
        - path
        - answers
      properties:
        sequence:
          type: integer
          format: int64
        method:
          type: string
        path:
          type: string
        answers:
          type: object
          additionalProperties:
            type: integer
            format: int64
    NodeAnswer:
      type: object
      required:
        - status
        - bytes
        - sha256
        - headers
      properties:
        status:
          type: integer
          format: int64
        bytes:
          type: integer
          format: int64
        sha256:
          type: string
        headers:
          type: object
          additionalProperties:
            type: string
    ReadDivergence:
      type: object
      required:
        - method
        - path
        - times
        - last
        - answers
      properties:
        method:
          type: string
        path:
          type: string
        times:
          type: integer
          format: int64
        last:
          type: string
          format: date-time
        answers:
          type: object
          additionalProperties:
            $ref: '#/components/schemas/NodeAnswer'
    VerifyRow:
      type: object
      required:
        - node
        - status
        - bytes
        - sha256
        - headers
        - behind
        - error
      properties:
        node:
          type: string
        status:
          type: integer
          format: int64
          nullable: true
        bytes:
          type: integer
          format: int64
          nullable: true
        sha256:
          type: string
          nullable: true
        headers:
          type: object
          additionalProperties:
            type: string
          nullable: true
        behind:
          type: boolean
        error:
          type: string
          nullable: true
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: The token in --api-token-file, if that is set.
