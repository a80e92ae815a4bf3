# The API of standby-runner. A test compares its routes with the program's own, both ways, and its answers with what is said here.
openapi: 3.0.3
info:
  title: standby-runner
  description: A runner's read-only status API (`standby-runner run --api`).
  version: 0.7.0
  license:
    name: MIT
servers:
  - url: http://127.0.0.1:7161
    description: The usual address.
paths:
  /status:
    get:
      operationId: status
      summary: The state of this machine's copy and, on the primary, of the service and the standbys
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
  /primary:
    get:
      operationId: primary
      summary: Whether the service runs here, for load balancers
      responses:
        '200':
          description: This machine is the primary, and serves
        '503':
          description: It is a standby, or does not serve yet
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
          description: This copy is in sync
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
        - address
        - copy
        - local
        - epoch
        - counter
        - leads
        - contends
        - stranded
        - service_runs
        - reaches_store
        - problems
        - standbys
      properties:
        address:
          type: string
        copy:
          type: integer
          format: int64
        local:
          type: object
          required:
            - integrity
            - position
            - has_room
          properties:
            integrity:
              type: string
              enum:
                - intact
                - doubtful
                - partial
            position:
              type: object
              required:
                - epoch
                - number
              properties:
                epoch:
                  type: integer
                  format: int64
                number:
                  type: integer
                  format: int64
              nullable: true
            has_room:
              type: boolean
        epoch:
          type: integer
          format: int64
        counter:
          type: integer
          format: int64
        leads:
          type: boolean
        contends:
          type: boolean
        stranded:
          type: boolean
        advertises:
          type: string
        reached:
          type: object
          nullable: true
          description: A position that the copy has come to, even if `position` is unknown.
          properties:
            epoch:
              type: integer
              format: int64
            number:
              type: integer
              format: int64
        hands_over:
          type: boolean
          description: It is the primary, and is about to give that up.
        is_rolled_back:
          type: boolean
          description: The copy lacks changes that it once had.
        disk_stalls:
          type: boolean
          description: The disk has completed no write for 5 s.
        uplink_is_lost:
          type: boolean
          description: It has no working link to the subnet of a floating address.
        standbys_are_full:
          type: boolean
          description: The service's writes fail, because too few standbys have room for them.
        verified_bytes:
          type: integer
          format: int64
          description: How much the primary has read in its running or last comparison, for all standbys together.
        service_refuses:
          type: boolean
        service_runs:
          type: boolean
        service:
          type: object
          properties:
            state:
              type: string
              enum:
                - starting
                - not_listening
                - working
                - unhealthy
                - paused
                - stopped
            stopped_units:
              type: array
              description: The units that somebody has stopped, and that stay so.
              items:
                type: string
            failure:
              type: string
              nullable: true
            starts:
              $ref: '#/components/schemas/Starts'
            is_steady:
              type: boolean
              description: The service has worked for 3 s since its last start, and the runner has looked at what it uses.
            stop:
              type: string
              nullable: true
              description: '`running` while the service stops, and `killed` if the runner had to end its last planned stop.'
            obstacle:
              type: string
              nullable: true
            addresses:
              type: array
              items:
                type: string
            taken_addresses:
              type: array
              items:
                type: string
            warnings:
              type: array
              description: What the service does that a failover would not protect, and why it might run twice.
              items:
                type: string
            findings:
              type: array
              description: Those of the warnings that make a check of the status command fail.
              items:
                type: object
                properties:
                  concern:
                    type: string
                    enum:
                      - write
                      - port
                      - undecided
                      - hang
                      - blind_spot
                      - fence
                      - memory
                      - client_address
                      - daemon
                      - old_program
                      - amendment
                      - privacy
                      - way
                      - boot
                  text:
                    type: string
                  remedies:
                    type: array
                    description: The steps with which `protect` settles it. Empty if that takes a person.
                    items:
                      type: object
                      required:
                        - step
                      properties:
                        step:
                          type: string
                          enum:
                            - mirror
                            - port
                        directory:
                          type: string
                        number:
                          type: integer
            compared_files:
              type: array
              description: The files outside the mirror that must be equal on all machines.
              items:
                type: string
            needs:
              $ref: '#/components/schemas/Needs'
            definition:
              type: object
              description: The settings in which all machines must agree, as text.
              additionalProperties:
                type: string
            images:
              type: object
              description: For a compose project, a fingerprint of each of its images on this machine, by name.
              additionalProperties:
                type: string
            image_times:
              type: object
              description: When each of those images was built, in seconds since 1970.
              additionalProperties:
                type: integer
                format: int64
            accepted:
              type: object
              nullable: true
              description: What the runner applies of `protect` and `ignore`.
              properties:
                revision:
                  type: integer
                  description: Each change raises it.
                amendments:
                  type: object
                  description: The lists `directories`, `dropped`, `files`, `ports`, `units` and `ignored`.
                  properties:
                    supplies:
                      type: array
                      description: The accounts, empty directories and images that a running `protect` hands over.
                      items:
                        type: object
                        properties:
                          item:
                            type: object
                            description: One of `group`, `user`, `directory` and `image`, with its name.
                            additionalProperties:
                              type: string
                          source:
                            type: string
                            description: The address of the machine that has it.
                  additionalProperties:
                    type: array
                    items:
                      type: string
            amendments_failure:
              type: string
              nullable: true
              description: Why the runner has started without the ports and units that were added to the group.
            awaits_restart:
              type: boolean
              description: The runner is going to restart, for a port or a unit that was added to the group.
            uid:
              type: integer
              format: int64
              nullable: true
            owners:
              type: object
              description: The ids that own the files of its units, each with its name on this machine.
              additionalProperties:
                type: string
                nullable: true
            users:
              type: object
              description: The ids of the users that its units run as, by name.
              additionalProperties:
                type: integer
                format: int64
        reaches_store:
          type: boolean
        store:
          type: string
        problems:
          type: array
          items:
            type: string
        unreached:
          type: array
          description: The addresses of the other machines that it does not reach.
          items:
            type: string
        standbys:
          type: array
          items:
            $ref: '#/components/schemas/Standby'
        backups:
          type: array
          description: On the primary, the backups that follow the group.
          items:
            $ref: '#/components/schemas/Backup'
        address_troubles:
          type: array
          description: Why it lacks a floating address or could not get it, or why `on-takeover` has not succeeded.
          items:
            type: string
    Starts:
      type: object
      description: What the starts of the service on this machine have shown. Times are in seconds since 1970.
      properties:
        ran_since:
          type: integer
          format: int64
          nullable: true
          description: When it began to work here in this machine's last term as the primary.
        epoch:
          type: integer
          format: int64
          description: The epoch of that term.
        last_ran:
          type: integer
          format: int64
          nullable: true
          description: When it was last seen to work here.
        failed:
          type: object
          nullable: true
          description: Null unless the last start has failed.
          properties:
            time:
              type: integer
              format: int64
            reason:
              type: string
            added:
              type: array
              description: The directories, ports and units that `protect` had added to the service by then.
              items:
                type: string
    Needs:
      type: object
      description: What the service has used on this machine besides files, without what is ignored.
      properties:
        listed_directories:
          type: array
          items:
            type: string
        packages:
          type: array
          items:
            type: string
        accounts:
          type: array
          items:
            type: object
            properties:
              kind:
                type: string
                enum:
                  - Group
                  - User
              name:
                type: string
              id:
                type: integer
                format: int64
              profile:
                type: object
                nullable: true
                description: Null for a group.
                properties:
                  home:
                    type: string
                  shell:
                    type: string
                  group:
                    type: string
                  further_groups:
                    type: array
                    items:
                      type: string
        reads_host_names:
          type: boolean
          description: It has read /etc/hosts.
        volatile_directories:
          type: array
          description: The directories that it needs without their files, such as those for its logs.
          items:
            type: string
        daemons:
          type: array
          description: The local daemons without data that it has called.
          items:
            type: object
            properties:
              endpoint:
                type: object
                description: Either the path of a Unix socket or a TCP port.
                properties:
                  path:
                    type: string
                  port:
                    type: integer
              unit:
                type: string
                nullable: true
              keeps_data:
                type: boolean
        single_files:
          type: array
          description: The files that are copied even if their directory could be mirrored.
          items:
            type: string
        reserved:
          type: array
          nullable: true
          description: The paths around which no further directory can be mirrored. Null in a group with `mount`.
          items:
            type: string
        own_packages:
          type: array
          description: Those of the packages that are the service itself, and not a library.
          items:
            type: string
        logins:
          type: array
          description: The users whose passwords it checks.
          items:
            type: string
        jobs:
          type: array
          description: The units and cron jobs that use its files without being a part of it.
          items:
            type: object
            properties:
              id:
                type: object
                description: One of `unit` with its name, `script` with its path, and `line` with a table and a checksum.
                additionalProperties: true
              placement:
                type: string
                description: On which machines it is meant to run.
                enum:
                  - own
                  - packaged
                  - housekeeping
                  - guarded
              triggers:
                type: array
                description: The timers, sockets and paths that start it.
                items:
                  type: string
              files:
                type: array
                description: Its own units, scripts and programs.
                items:
                  type: string
              guard_file:
                type: string
                nullable: true
                description: The file that `protect` writes so that it runs only on the primary.
              twin:
                type: string
                nullable: true
                description: The table of an adopted cron job with the same command.
        takes_units:
          type: boolean
          description: It consists of units, so another can become a part of it.
        strays:
          type: object
          description: The paths that were changed on this standby, each with the service's version if that belongs there.
          additionalProperties:
            type: string
            nullable: true
    Backup:
      type: object
      required:
        - name
        - age_seconds
        - problem
      properties:
        name:
          type: string
          description: Its machine and its directory, as HOST:DIR.
        age_seconds:
          type: integer
          nullable: true
          description: The age of its newest state. Null until it has its first copy.
        problem:
          type: string
          nullable: true
        faults:
          type: array
          description: Why it could not restore all that it lists, or could not bring the service back.
          items:
            type: string
    Standby:
      type: object
      required:
        - copy
        - address
        - in_sync
        - lag
        - refill
        - comparison
      properties:
        copy:
          type: integer
          format: int64
        address:
          type: string
        in_sync:
          type: boolean
        lag:
          type: integer
          format: int64
          nullable: true
        refill:
          type: object
          required:
            - compared_bytes
            - sent_bytes
          properties:
            compared_bytes:
              type: integer
              format: int64
            sent_bytes:
              type: integer
              format: int64
          nullable: true
        comparison:
          type: object
          required:
            - time
            - differs_at
          properties:
            time:
              type: integer
              format: int64
            differs_at:
              type: string
              nullable: true
          nullable: true
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: The token in --api-token-file, if that is set.
