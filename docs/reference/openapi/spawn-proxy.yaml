# The API of spawn-proxy. A test compares its routes with the program's own, both ways, and its answers with what is said here.
openapi: 3.0.3
info:
  title: 'spawn-proxy: the API'
  description: Nodes, queues, writes. JSON comes in the envelope `{duration, took, data}`; a slash at the end of a path makes no difference;
    `?pretty=true` indents.
  version: 0.1.0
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
          description: The program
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
          description: As text
          content:
            text/plain:
              schema:
                type: string
  /list/nodes:
    get:
      operationId: helpNodes
      summary: The part about nodes
      responses:
        '200':
          description: As text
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
          description: As text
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
          description: As text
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
          description: As text
          content:
            text/plain:
              schema:
                type: string
  /login:
    post:
      operationId: login
      summary: A token for a name and a password
      description: The same token comes as the cookie `spawn`. With `auth.type` guest everybody gets one, and it opens nothing.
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
          description: Name or password are wrong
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
          description: Too many log in at once, or the directory cannot be asked
          content:
            application/json:
              schema:
                type: object
  /login/{token}:
    get:
      operationId: session
      summary: Who has logged in with this token
      parameters:
        - name: token
          in: path
          required: true
          description: The token, or the word `cookie` for the one in the cookie
          schema:
            type: string
      responses:
        '200':
          description: A person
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
          description: No token could look so
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: It is nobody's
          content:
            application/json:
              schema:
                type: object
  /logout/{token}:
    delete:
      operationId: logout
      summary: Ends a login
      parameters:
        - name: token
          in: path
          required: true
          description: The token, or the word `cookie` for the one in the cookie
          schema:
            type: string
      responses:
        '200':
          description: It has ended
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
          description: No token could look so
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: It is nobody's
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
      summary: Adds or changes the nodes of an array; others stay
      parameters:
        - name: discard
          in: query
          description: '`true`: drop writes that wait for a node that goes away'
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
          description: Those that were named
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
          description: A parameter is wrong
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: Writes would be dropped, or an order broken
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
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
          description: '`true`: drop writes that wait for a node that goes away'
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
          description: Writes would be dropped, or an order broken
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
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
          description: A parameter is wrong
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
          description: '`true`: drop writes that wait for a node that goes away'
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
          description: A parameter is wrong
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
          description: Writes would be dropped, or an order broken
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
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
          description: A parameter is wrong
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
      summary: Adds a node, or changes what the body names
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
          description: '`true`: drop writes that wait for a node that goes away'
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
          description: New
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
          description: A parameter is wrong
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '409':
          description: Writes would be dropped, or an order broken
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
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
          description: '`true`: drop writes that wait for a node that goes away'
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
          description: A parameter is wrong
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
          description: Writes would be dropped, or an order broken
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/sync:
    post:
      operationId: sync
      summary: Sends a node again what the log holds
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
          description: A sequence, or `start`
          schema:
            type: string
          required: true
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
          description: A parameter is wrong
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
          description: Writes would be dropped, or an order broken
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
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/drain:
    post:
      operationId: drain
      summary: No more reads, and maintenance once its queue is empty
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
          description: A parameter is wrong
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
          description: Writes would be dropped, or an order broken
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/clone:
    post:
      operationId: beginClone
      summary: Fills this node with another one's data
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
          description: The node, which is being filled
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
          description: A parameter is wrong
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
          description: The node is active, or one of the two is busy
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    delete:
      operationId: giveUpClone
      summary: Gives a clone up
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
          description: How many writes waited for the node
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
          description: A parameter is wrong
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
          description: No clone to the node is under way
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /nodes/{host}/{port}/clone/done:
    post:
      operationId: finishClone
      summary: The data is there, and the node becomes active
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
          description: The node, which is active now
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
          description: A parameter is wrong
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
          description: The data is not ready, or not what it was, or no clone is under way
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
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
      summary: Drops what waits for a node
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
          description: A parameter is wrong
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
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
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
          description: 'HOST:PORT: only those for this node'
          schema:
            type: string
        - name: state
          in: query
          description: Only those in this state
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
          description: At most so many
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
          description: A parameter is wrong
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
          description: A parameter is wrong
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
      summary: Writes that were given up
      parameters:
        - name: node
          in: query
          description: 'HOST:PORT: only those for this node'
          schema:
            type: string
      responses:
        '200':
          description: By node and sequence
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
          description: A parameter is wrong
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
    delete:
      operationId: deleteDeadLetters
      summary: Removes them for good
      parameters:
        - name: node
          in: query
          description: 'HOST:PORT: only those for this node'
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
          description: A parameter is wrong
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /dead-letters/retry:
    post:
      operationId: retryDeadLetters
      summary: Puts all back into their queues, in order
      parameters:
        - name: node
          in: query
          description: 'HOST:PORT: only those for this node'
          schema:
            type: string
        - name: reorder
          in: query
          description: '`true`: also where a write that has to follow was delivered already'
          schema:
            type: boolean
      security:
        - token: []
        - {}
      responses:
        '202':
          description: Those that are back, and in `refused` those that are not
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
          description: A parameter is wrong
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /dead-letters/{node}/{sequence}:
    delete:
      operationId: deleteDeadLetter
      summary: Removes one for good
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
          description: A parameter is wrong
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
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /dead-letters/{node}/{sequence}/retry:
    post:
      operationId: retryDeadLetter
      summary: Puts one back into its queue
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
          description: '`true`: also where a write that has to follow was delivered already'
          schema:
            type: boolean
      security:
        - token: []
        - {}
      responses:
        '202':
          description: It is back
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
          description: A parameter is wrong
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
          description: Writes would be dropped, or an order broken
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '500':
          description: It could not be written to disk, so it was not made
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /divergences:
    get:
      operationId: divergences
      summary: Writes that nodes answered differently
      responses:
        '200':
          description: By sequence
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
  /divergences/reads:
    get:
      operationId: readDivergences
      summary: Reads that nodes with the same writes answered differently
      responses:
        '200':
          description: Those found last come last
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
  /verify:
    post:
      operationId: verify
      summary: Ask all active nodes for a path, and compare their answers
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
          description: What each node answered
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
          description: The body does not say what to ask for
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '401':
          description: The token is needed
          content:
            application/json:
              schema:
                type: object
        '403':
          description: Changes are not allowed on this address, or from this page
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
        '503':
          description: As many reads are being compared as may
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
  /events:
    get:
      operationId: events
      summary: 'What changes, as server-sent events: begin, node, health, queue, update, dead-letter, divergence, read-divergence, rates'
      responses:
        '200':
          description: A stream
          content:
            text/event-stream:
              schema:
                type: string
        '503':
          description: 16 follow already
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Failure'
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
      parameters:
        - name: format
          in: query
          description: '`table` for a text table, `json` for a map by node; without it Prometheus'' text form'
          schema:
            type: string
            enum:
              - table
              - json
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
        clone:
          $ref: '#/components/schemas/Clone'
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
      description: The token of --api-token-file, where it is given.
