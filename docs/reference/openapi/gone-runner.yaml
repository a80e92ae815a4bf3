# The API of gone-runner. A test compares its routes with the program's own, in both directions, and checks its responses against this file.
openapi: 3.0.3
info:
  title: gone-runner
  description: A runner's read-only status API (`gone-runner run --api`).
  version: 0.7.0
  license:
    name: MIT
servers:
  - url: http://127.0.0.1:7140
    description: An example. The runner has no API unless you set --api.
paths:
  /status:
    get:
      operationId: status
      summary: Whether this runner holds the lease, and the state of its command
      security:
        - token: []
        - {}
      responses:
        '200':
          description: The state
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Status'
        '401':
          description: The bearer token is required
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Error'
        '403':
          description: A client certificate is required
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
    Status:
      type: object
      required:
        - id
        - state
        - why
        - token
        - deadline_in_ms
        - holder
        - address
        - child
        - lease
        - messages
      properties:
        id:
          type: string
        state:
          type: string
          enum:
            - waiting
            - away
            - held
            - stopping
            - releasing
            - ended
        why:
          type: string
          nullable: true
        token:
          type: integer
          format: int64
          nullable: true
        deadline_in_ms:
          type: integer
          format: int64
          nullable: true
        holder:
          type: string
          nullable: true
        address:
          type: string
        warnings:
          type: array
          description: Why the job might run twice.
          items:
            type: string
        obstacle:
          type: string
          description: Why its units or containers could not start on this host.
          nullable: true
        child:
          type: object
          required:
            - pid
            - last_exit
            - starts
            - restarts
          properties:
            pid:
              type: integer
              format: int64
              nullable: true
            last_exit:
              type: string
              nullable: true
            starts:
              type: integer
              format: int64
            restarts:
              type: integer
              format: int64
        lease:
          type: object
          required:
            - acquisitions
            - renewals
            - losses
          properties:
            acquisitions:
              type: integer
              format: int64
            renewals:
              type: integer
              format: int64
            losses:
              type: integer
              format: int64
        messages:
          type: object
          required:
            - delivered
            - malformed
            - answers_left_out
          properties:
            delivered:
              type: integer
              format: int64
            malformed:
              type: integer
              format: int64
            answers_left_out:
              type: integer
              format: int64
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: The token in --api-token-file, if that is set.
