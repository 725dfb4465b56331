openapi: 3.1.0
info:
  title: Swarm's additions to the Docker Engine API
  version: 0.2.0-dev
  license:
    name: Apache-2.0
    identifier: Apache-2.0
  description: |
    The agent's socket serves the Docker Engine API. This file describes only the endpoints that Docker lacks.

        curl --unix-socket /run/swarm/swarm.sock http://localhost/swarm/doctor

    Access to the socket is the only authentication there. The API port serves the operations of the `manager` to users, and responds
    with 401 to an invalid credential and with 403 to a missing right. A path may start with an API version, such as `/v1.44`. A
    version that the agent does not support gives status 400.

    `x-served-by` names the daemon that answers. The agent forwards an operation of the `manager` to the manager on its own host, so that
    operation fails on a worker.
servers:
  - url: http://localhost
    description: The Unix socket /run/swarm/swarm.sock. The host name is ignored. The cluster socket rejects restore and reconnect with 501.
paths:
  /swarm/rebalance:
    get:
      operationId: inspectRebalance
      x-served-by: manager
      summary: Show the last rebalance that had moves
      description: A move leaves the list when its task is deleted.
      responses:
        "200":
          description: The moves and their states.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Rebalance"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
    post:
      operationId: startRebalance
      x-served-by: manager
      summary: Plan and start a rebalance
      description: Serves `swarm node rebalance`. The managers perform the moves without the client. Only one rebalance runs at a time.
      responses:
        "200":
          description: The plan.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Rebalance"}
        "409": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
    delete:
      operationId: cancelRebalance
      x-served-by: manager
      summary: Cancel the moves that have not begun
      description: Serves `swarm node rebalance --cancel`.
      responses:
        "200":
          description: The moves and their states.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Rebalance"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/rebalance/plan:
    get:
      operationId: planRebalance
      x-served-by: manager
      summary: Plan a rebalance and change nothing
      description: Serves `swarm node rebalance --dry-run`.
      responses:
        "200":
          description: The plan.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Rebalance"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/doctor:
    get:
      operationId: doctor
      x-served-by: agent
      summary: Check the hosts, the cluster and the paths between nodes
      description: |
        Serves `swarm doctor`. The request needs neither dockerd nor a leader, and a failed check is a finding with status 200. On a
        manager, the agent adds the findings that the leader collects from all nodes, and waits up to 25 s for them. On a worker, and
        without a leader, the response covers only this host.
      parameters:
        - name: scope
          in: query
          description: |
            `cluster` checks all nodes. `local` checks this host. `setup` returns only the problems of this host that matter after an
            init or a join.
          schema:
            type: string
            enum: [cluster, local, setup]
            default: cluster
      responses:
        "200":
          description: The findings. Except with `setup`, they include the checks that passed.
          content:
            application/json:
              schema:
                type: array
                items: {$ref: "#/components/schemas/Finding"}
        "400":
          $ref: "#/components/responses/Error"
          description: The scope is unknown.
  /swarm/build:
    post:
      operationId: buildImage
      x-served-by: agent
      summary: Build an image on this manager and pin it
      description: The API port serves it to the admins of the cluster. Closing the connection cancels the build.
      parameters:
        - name: images
          in: query
          description: The tags of the image, with commas and without a registry.
          schema: {type: string}
      requestBody:
        description: >-
          One line of JSON, followed by the context as a tar archive. All keys are optional: `Dockerfile` (a path in the archive), `Args`,
          `Labels`, `Target`, `Network`, `Platform`, `ExtraHosts`, `CacheFrom`, `NoCache`, `Pull`, `Secrets` (base64 by id), and `Logins`
          (a `Username` and a `Secret` in base64, by the domain of a registry).
        content:
          application/octet-stream:
            schema: {type: string, format: binary}
      responses:
        "200":
          description: One object per line, each with one key. The last has `Built` or `Error`.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Log: {type: string}
                  Warning: {type: string}
                  Error: {type: string}
                  Built:
                    type: object
                    properties:
                      Digest: {type: string, description: A service names the image as `TAG@DIGEST`.}
                      Platform: {type: object, description: Has `Architecture` and `OS`.}
        "204": {description: The request has no tags. The client may build here.}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/volumes:
    get:
      operationId: listClusterVolumes
      x-served-by: manager
      summary: List the volumes of all nodes
      description: Asks the nodes. Without filters it adds the recorded volumes that no node has listed.
      parameters:
        - {name: filters, in: query, description: As for `GET /volumes`., schema: {type: string}}
        - {name: size, in: query, description: Measures for five seconds at most., schema: {type: boolean}}
      responses:
        "200":
          description: One item for each volume and node, and a warning for each node without a list.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Warnings: {type: array, items: {type: string}}
                  Volumes:
                    type: array
                    items:
                      type: object
                      description: Also has Docker's `Name`, `Driver`, `Scope`, `Mountpoint` and `Labels`.
                      properties:
                        NodeID: {type: string}
                        Node: {type: string, description: The hostname.}
                        Size: {type: [integer, "null"], description: The bytes of all files.}
                        Services: {type: array, items: {type: string}}
                        State:
                          enum: ["", moving, incomplete, missing, unreachable, kept copy, "kept copy, missing", "kept copy, unreachable"]
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /swarm/volumes/{id}:
    delete:
      operationId: removeVolumeCopy
      x-served-by: manager
      summary: Remove a volume from one node and from the records
      description: Also removes the stopped containers of tasks that hold the volume.
      parameters:
        - {name: id, in: path, required: true, description: The name of the volume., schema: {type: string}}
        - {name: node, in: query, required: true, description: A hostname or an id., schema: {type: string}}
        - {name: force, in: query, description: Accepts a missing volume., schema: {type: boolean}}
      responses:
        "204": {description: The volume is removed.}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /swarm/volumes/{id}/export:
    post:
      operationId: exportVolume
      x-served-by: manager
      summary: Read a volume as a tar archive
      description: A failure breaks the response before the end of the archive.
      parameters:
        - {name: id, in: path, required: true, description: The name of the volume., schema: {type: string}}
        - {name: node, in: query, description: The default is the only node with the volume., schema: {type: string}}
      responses:
        "200":
          description: The archive.
          headers:
            Swarm-Volume-In-Use: {description: Whether a container runs with the volume., schema: {type: boolean}}
          content:
            application/x-tar:
              schema: {type: string, format: binary}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /swarm/volumes/{id}/import:
    post:
      operationId: importVolume
      x-served-by: manager
      summary: Fill a new or empty volume from a tar archive
      description: The volume gets all files or none. The cluster records its node.
      parameters:
        - {name: id, in: path, required: true, description: The name of the volume., schema: {type: string}}
        - {name: node, in: query, description: The default is the only node with the volume or else this manager., schema: {type: string}}
        - {name: labels, in: query, description: A JSON object., schema: {type: string}}
      requestBody:
        content:
          application/x-tar:
            schema: {type: string, format: binary}
      responses:
        "200":
          description: The files are on the disk.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Node: {type: string, description: The hostname.}
                  Warnings: {type: array, items: {type: string}}
        "400": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /swarm/volume-imports:
    post:
      operationId: recordVolumeImport
      x-served-by: manager
      summary: Record the node of an imported volume
      description: Only managers call it. The API port does not serve it.
      parameters:
        - {name: volume, in: query, required: true, description: The name., schema: {type: string}}
        - {name: node, in: query, required: true, description: The id., schema: {type: string}}
      responses:
        "200": {description: The record is stored.}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /swarm/login:
    post:
      operationId: login
      x-served-by: manager
      summary: Check a credential and record a login
      description: Only the API port serves it. Other requests need no login before them.
      responses:
        "200":
          description: The user of the credential.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/User"}
        "401": {$ref: "#/components/responses/Error"}
        "429": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/login-links:
    post:
      operationId: createLoginLink
      x-served-by: manager
      summary: Issue a link that logs one browser in
      description: >-
        The link works once, within five minutes. The API port must be on. A service account gets no link.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                User: {type: string, description: Empty for the client itself. Another user needs the right to rotate that user.}
      responses:
        "201":
          description: The link.
          content:
            application/json:
              schema:
                type: object
                properties:
                  URLs: {type: array, items: {type: string}, description: The first one is preferred.}
                  ExpiresAt: {type: string, format: date-time}
                  User: {type: string, description: The name in the audit log.}
                  UsesProxy: {type: boolean, description: Whether the first URL has the host in `API.UIHost` of the settings.}
                  Fingerprint: {type: string, description: The SHA-256 of the certificate of the API port.}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
  /swarm/session:
    post:
      operationId: logInBrowser
      x-served-by: manager
      summary: Turn a link into a session
      description: >-
        Only the API port serves it, without a credential. Later requests need the cookie, and the key in `X-Swarm-Session-Key`.
        A WebSocket offers the subprotocols `swarm` and `key.KEY` instead. The login, writes and WebSockets need a matching `Origin`.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Code: {type: string, description: The fragment of the link.}
      responses:
        "200":
          description: The key. `Set-Cookie` has the cookie.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Key: {type: string}
        "401": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "429": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
    get:
      operationId: inspectSession
      x-served-by: manager
      summary: Describe the client and its manager
      description: >-
        Only the API port serves it. It needs no leader.
      responses:
        "200":
          description: The session.
          content:
            application/json:
              schema:
                type: object
                properties:
                  User: {type: string}
                  Rights: {$ref: "#/components/schemas/Rights"}
                  Granted: {type: array, items: {type: string}}
                  Manager: {type: string, description: The host name of the manager that responds.}
                  HasQuorum: {type: boolean}
                  Managers: {type: array, items: {type: object, properties: {Name: {type: string}, URL: {type: string}}}}
        "401": {$ref: "#/components/responses/Error"}
    delete:
      operationId: logOutBrowser
      x-served-by: manager
      summary: End the session of the request
      description: >-
        It also ends the links and the sessions that this session has requested.
      responses:
        "204":
          description: The client has no session now.
        "401": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
  /swarm/sessions:
    delete:
      operationId: removeSessions
      x-served-by: manager
      summary: End all links and sessions of a user
      description: >-
        The default is the client itself. Another user needs the right to rotate that user.
      parameters:
        - {name: user, in: query, schema: {type: string}}
      responses:
        "204":
          description: The user has no session now.
        "403": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
  /swarm/sessions/create:
    post:
      operationId: createSession
      x-served-by: manager
      summary: Store the session of a link
      description: >-
        Managers call it for `POST /swarm/session`. The API port does not serve it.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                Code: {type: string, description: The fragment of the link.}
      responses:
        "201":
          description: The secrets of the session.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Key: {type: string}
                  Cookie: {type: string}
                  ExpiresAt: {type: string, format: date-time}
        "401": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
  /exec/{id}/ws:
    get:
      operationId: startTerminal
      x-served-by: manager
      summary: Start an exec with a TTY on a WebSocket
      description: >-
        Only the API port serves it. Both sides send binary messages of at most 256 KiB. The close code is 1000 only if the process
        has ended. If the client leaves first, the process receives Ctrl-C and Ctrl-D.
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}}
      responses:
        "101":
          description: The WebSocket is open.
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
  /swarm/users:
    get:
      operationId: listUsers
      x-served-by: manager
      summary: List users
      description: An admin of named stacks sees only the users whose rights its own include.
      responses:
        "200":
          description: The users, sorted by name.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/User"}}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/users/create:
    post:
      operationId: createUser
      x-served-by: manager
      summary: Create a user with its first credential
      description: The named stacks of a deployer or an admin become restricted.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/UserCreate"}
      responses:
        "201":
          description: The credential. No later response shows it.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/IssuedCredential"}
        "400": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/users/{id}:
    get:
      operationId: inspectUser
      x-served-by: manager
      summary: Inspect a user
      description: Serves `swarm user inspect`.
      parameters:
        - {name: id, in: path, required: true, description: The name or the full id., schema: {type: string}}
      responses:
        "200":
          description: The user.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/User"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
    delete:
      operationId: removeUser
      x-served-by: manager
      summary: Remove a user
      description: Ends its open streams. Its stacks stay restricted.
      parameters:
        - {name: id, in: path, required: true, description: The name or the full id., schema: {type: string}}
      responses:
        "204":
          description: The user is removed.
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/users/{id}/update:
    post:
      operationId: updateUser
      x-served-by: manager
      summary: Replace the rights of a user
      description: A change ends its open streams. Its credentials stay valid.
      parameters:
        - {name: id, in: path, required: true, description: The name or the full id., schema: {type: string}}
        - {name: version, in: query, required: true, description: The current version of the user., schema: {type: integer}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Rights"}
      responses:
        "200":
          description: The rights are stored.
          content:
            application/json:
              schema: {type: object, properties: {Warnings: {type: array, items: {type: string}}}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/users/{id}/rotate:
    post:
      operationId: rotateUser
      x-served-by: manager
      summary: Issue a new credential
      description: Without `Keep`, it revokes the earlier credentials and ends their streams.
      parameters:
        - {name: id, in: path, required: true, description: The name or the full id., schema: {type: string}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/CredentialRequest"}
      responses:
        "200":
          description: The credential. No later response shows it.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/IssuedCredential"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/logs:
    get:
      operationId: readLogs
      x-served-by: manager
      summary: Read the log of a stack, a service or a task
      description: >-
        Needs the right `logs`, and exactly one of `stack`, `service` and `task`. The existing lines come first, in the order of their
        times: at most 50,000 lines and 8 MiB. A request reads at most 200 tasks on 50 nodes, running tasks first. A `system` line says
        what is left out. With `follow`, the lines of a node that needs more than three seconds come later.
      parameters:
        - {name: stack, in: query, schema: {type: string}}
        - {name: service, in: query, schema: {type: string}}
        - {name: task, in: query, schema: {type: string}}
        - name: tail
          in: query
          description: The number of existing lines of all tasks together, or `all`. Among more than ten tasks, each has a limited share.
          schema: {type: string, default: all}
        - {name: since, in: query, schema: {type: string, format: date-time}}
        - {name: follow, in: query, description: "Keeps the response open for new lines, tasks and services.", schema: {type: boolean}}
      responses:
        "200":
          description: One object per line.
          content:
            application/x-ndjson:
              schema:
                type: object
                properties:
                  Time: {type: string, format: date-time}
                  TaskID: {type: string, description: "Empty in a `system` line, like `Task` and `Node`."}
                  Task: {type: string}
                  Node: {type: string, description: The host name.}
                  Stream: {type: string, enum: [stdout, stderr, system]}
                  Text: {type: string, description: "Without the line end, and cut after 16 KiB. U+FFFD replaces invalid UTF-8."}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/audit:
    get:
      operationId: listAuditRecords
      x-served-by: manager
      summary: Read the audit log
      description: Serves `swarm audit`. An admin of named stacks gets only their records.
      parameters:
        - {name: user, in: query, schema: {type: string}}
        - {name: stack, in: query, schema: {type: string}}
        - {name: since, in: query, description: Unix seconds with an optional fraction., schema: {type: string}}
        - {name: follow, in: query, description: Keeps the response open for new records., schema: {type: boolean}}
      responses:
        "200":
          description: One record per line, oldest first.
          content:
            application/x-ndjson:
              schema: {$ref: "#/components/schemas/AuditRecord"}
        "400": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/audit/records:
    post:
      operationId: appendAuditRecord
      x-served-by: manager
      summary: Append a record to the audit log
      description: The managers store logins, execs and refusals this way. The API port serves it to no user.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/AuditRecord"}
      responses:
        "200": {description: The record is stored.}
        "400": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/summaries/{id}:
    get:
      operationId: readSummary
      x-served-by: manager
      summary: Read a counted, sorted and paged summary for the web UI
      description: >-
        `web/src/api/summaries.ts` lists the summaries with their filters, sort keys and fields. They may change with the UI in any release.
        A summary shows and counts only the stacks of the client.
      parameters:
        - {name: id, in: path, required: true, description: "The name of the summary, for example `problems`.", schema: {type: string}}
        - {name: offset, in: query, schema: {type: integer, default: 0}}
        - {name: limit, in: query, schema: {type: integer, default: 50, maximum: 200}}
        - {name: search, in: query, description: "A part of a name, or a prefix of an id.", schema: {type: string}}
        - {name: sort, in: query, description: "`KEY`, or `-KEY` for the descending order.", schema: {type: string}}
      responses:
        "200": {description: The summary., content: {application/json: {schema: {}}}}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/watch:
    get:
      operationId: watchSummaries
      x-served-by: manager
      summary: Follow up to 12 summaries on a WebSocket
      description: >-
        Only the API port serves it. The messages are `WatchRequest` and `WatchMessage` of `web/src/api/summaries.ts`. Changes arrive once a
        second, or later if they exceed 16 KB/s or are costly to compute. An invalid request closes the socket with code 1008. The socket
        also closes when the rights of the client change, when the manager loses the quorum, and when the client does not read for 30 s.
      responses:
        "101": {description: The WebSocket is open.}
        "400": {$ref: "#/components/responses/Error"}
        "429": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
  /swarm/stacks:
    get:
      operationId: listStacks
      x-served-by: manager
      summary: List the stacks that have a service or a policy
      description: Serves `swarm stack ls`.
      responses:
        "200":
          description: The stacks of the client, by name.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/StackStatus"}}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}:
    get:
      operationId: inspectStack
      x-served-by: manager
      summary: Show the use, the grants and the quota of a stack
      description: Serves `swarm stack inspect`.
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      responses:
        "200":
          description: The stack.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/StackStatus"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
    delete:
      operationId: resetStack
      x-served-by: manager
      summary: Remove the grants, the quota and the restriction of a stack
      description: Serves `swarm stack reset`. It fails while a deployer names the stack.
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      responses:
        "204": {description: The policy is removed.}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/update:
    post:
      operationId: updateStack
      x-served-by: manager
      summary: Change the grants or the quota of a stack
      description: Serves `swarm stack grant`, `revoke` and `quota`. The stack need not exist.
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/StackPolicyUpdate"}
      responses:
        "200":
          description: The policy is stored.
          content:
            application/json:
              schema: {type: object, properties: {Warnings: {type: array, items: {type: string}}}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/convert:
    post:
      operationId: convertStack
      x-served-by: manager
      summary: Convert a stack file to the objects of a stack
      description: >-
        The manager reads only the files and variables of the request, and stores nothing. A bind mount needs an absolute source.
        A secret or config of the stack whose file or variable is missing gets a warning and no data.
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/ConvertRequest"}
      responses:
        "200":
          description: The objects, or the errors of the file.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/ConvertResponse"}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/plan:
    post:
      operationId: planStack
      x-served-by: manager
      summary: Show what a deployment would change
      description: >-
        Serves `swarm stack plan`. It stores nothing. It needs the right to deploy, because it tells whether the data of a secret
        differs. The client pins each image first, with `GET /distribution/{name}/json`.
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/DeployRequest"}
      responses:
        "200":
          description: The plan, also if the manager would refuse the deployment.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/StackPlan"}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/deploy:
    post:
      operationId: deployStack
      x-served-by: manager
      summary: Deploy a stack
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/DeployRequest"}
      responses:
        "200":
          description: The leader has stored the deployment with its first steps, and continues it.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/DeployStarted"}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/deployment:
    get:
      operationId: inspectDeployment
      x-served-by: manager
      summary: Show the progress or the verdict of a deployment
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
        - {name: number, in: query, description: The default is the newest. The ten before it list no services., schema: {type: integer}}
      responses:
        "200":
          description: The deployment.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Deployment"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/history:
    get:
      operationId: listStackRevisions
      x-served-by: manager
      summary: List the revisions of a stack
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      responses:
        "200":
          description: The revisions, newest first.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/Revision"}}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/diff:
    get:
      operationId: diffStackRevisions
      x-served-by: manager
      summary: Compare two revisions of a stack
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
        - {name: from, in: query, description: The default is the revision before `to`., schema: {type: integer}}
        - {name: to, in: query, description: The default is the newest revision., schema: {type: integer}}
      responses:
        "200":
          description: The objects that differ.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/ObjectChange"}}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/source:
    get:
      operationId: readStackSource
      x-served-by: manager
      summary: Read the newest stack file that a deployment has sent
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      responses:
        "200":
          description: The file before interpolation.
          content:
            application/json:
              schema: {type: object, properties: {Text: {type: string}}}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/rollback:
    post:
      operationId: rollBackStack
      x-served-by: manager
      summary: Return a stack to a revision
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
        - {name: to, in: query, description: The default is the last good revision before the current state., schema: {type: integer}}
        - {name: dry-run, in: query, description: Returns the plan and stores nothing., schema: {type: boolean}}
        - {name: base, in: query, description: The `Base` of that plan., schema: {type: string}}
      responses:
        "200":
          description: The accepted rollback, or its plan.
          content:
            application/json:
              schema: {anyOf: [{$ref: "#/components/schemas/DeployStarted"}, {$ref: "#/components/schemas/StackPlan"}]}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/remove:
    post:
      operationId: removeStack
      x-served-by: manager
      summary: Remove the objects and the history of a stack in one write
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      responses:
        "200":
          description: The removed objects. Grants and quota stay.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/ObjectChange"}}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/nodes/{id}/devices:
    get:
      operationId: listNodeDevices
      x-served-by: manager
      summary: List the counted devices of a node
      description: Serves `swarm node inspect --pretty`. The list is empty for a client of named stacks.
      parameters:
        - {name: id, in: path, required: true, description: The id or name of the node., schema: {type: string}}
      responses:
        "200":
          description: The devices.
          content:
            application/json:
              schema:
                type: array
                items:
                  type: object
                  properties:
                    Names: {type: array, items: {type: string}, description: The CDI names or the paths of the device.}
                    Task: {type: string, description: The name of the task that holds it. Empty if it is free.}
                    Missing: {type: boolean, description: Whether it has vanished since the task got it.}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/host-access:
    get:
      operationId: inspectStackHostAccess
      x-served-by: manager
      summary: List the host options that the client may use in a stack
      description: Tells `swarm stack deploy` which keys of a Compose file it converts. The stack need not exist.
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      responses:
        "200":
          description: The options.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Enabled: {type: boolean, description: The value of `HostAccess` in the spec of the swarm.}
                  Options: {type: array, items: {type: string}, description: Names such as `gpus` and `privileged`.}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/stacks/{id}/check:
    post:
      operationId: checkStack
      x-served-by: manager
      summary: List what admission would refuse in the objects of a stack file
      description: Serves `swarm stack check`. It stores nothing.
      parameters:
        - {name: id, in: path, required: true, description: The name of the stack., schema: {type: string}}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/StackCheck"}
      responses:
        "200":
          description: The violations that the current grants leave.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/Violation"}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/secret-versions:
    get:
      operationId: listSecretVersions
      x-served-by: manager
      summary: List the versions of secrets that services run
      description: Serves `swarm secret ls`. New data goes to Docker's `POST /secrets/{id}/update`.
      responses:
        "200":
          description: A secret without an entry is at version 1, and no visible service uses it.
          content:
            application/json:
              schema:
                type: array
                items: {$ref: "#/components/schemas/PayloadUsage"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/config-versions:
    get:
      operationId: listConfigVersions
      x-served-by: manager
      summary: List the versions of configs that services run
      description: Serves `swarm config ls`. New data goes to Docker's `POST /configs/{id}/update`.
      responses:
        "200":
          description: A config without an entry is at version 1, and no visible service uses it.
          content:
            application/json:
              schema:
                type: array
                items: {$ref: "#/components/schemas/PayloadUsage"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/runs:
    get:
      operationId: listRuns
      x-served-by: manager
      summary: Describe the schedule of a job and its last runs
      description: Serves `swarm service runs`. A service without a schedule gets status 400.
      parameters:
        - {name: id, in: path, required: true, description: The id or name of the service., schema: {type: string}}
      responses:
        "200":
          description: The schedule.
          content:
            application/json:
              schema:
                type: object
                properties:
                  Schedule: {type: string}
                  Timezone: {type: string}
                  Suspended: {type: boolean}
                  NextRunAt: {type: [string, "null"], format: date-time}
                  LastSuccessAt: {type: [string, "null"], format: date-time}
                  Runs:
                    type: array
                    description: Newest first.
                    items:
                      type: object
                      properties:
                        Number: {type: [integer, "null"], description: Null for skipped times.}
                        State: {type: string, enum: [running, succeeded, failed, timed-out, replaced, skipped]}
                        ScheduledAt: {type: [string, "null"], format: date-time, description: Null if a client has started the run.}
                        StartedAt: {type: string, format: date-time}
                        EndedAt: {type: [string, "null"], format: date-time}
                        Message: {type: string, description: Why the run has not succeeded.}
                        Skipped: {type: integer, description: The number of skipped times from `ScheduledAt` on.}
                        Tasks:
                          type: array
                          description: Oldest first. Each attempt is a task.
                          items:
                            type: object
                            properties:
                              ID: {type: string}
                              NodeID: {type: [string, "null"]}
                              State: {type: string}
                              ExitCode: {type: [integer, "null"]}
                              Error: {type: string}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/run:
    post:
      operationId: startRun
      x-served-by: manager
      summary: Start a run of a scheduled job now
      description: Serves `swarm service run`. A forbidden overlap gets status 409.
      parameters:
        - {name: id, in: path, required: true, description: The id or name of the service., schema: {type: string}}
      responses:
        "200":
          description: The run has started.
          content:
            application/json:
              schema: {type: object, properties: {Number: {type: integer}}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/suspend:
    post:
      operationId: suspendJob
      x-served-by: manager
      summary: Suspend the schedule of a job
      description: Serves `swarm service suspend`. The spec and the active runs do not change.
      parameters:
        - {name: id, in: path, required: true, description: The id or name of the service., schema: {type: string}}
      responses:
        "200": {description: The schedule is suspended.}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/resume:
    post:
      operationId: resumeJob
      x-served-by: manager
      summary: Resume the schedule of a job
      description: Serves `swarm service resume`. A job that its label suspends gets status 409.
      parameters:
        - {name: id, in: path, required: true, description: The id or name of the service., schema: {type: string}}
      responses:
        "200": {description: The schedule counts from now.}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/history:
    get:
      operationId: listServiceRevisions
      x-served-by: manager
      summary: List the revisions of a service
      parameters:
        - {name: id, in: path, required: true, description: The name or id of the service., schema: {type: string}}
      responses:
        "200":
          description: The revisions, newest first.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/Revision"}}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/diff:
    get:
      operationId: diffServiceRevisions
      x-served-by: manager
      summary: Compare two revisions of a service
      parameters:
        - {name: id, in: path, required: true, description: The name or id of the service., schema: {type: string}}
        - {name: from, in: query, description: The default is the revision before `to`., schema: {type: integer}}
        - {name: to, in: query, description: The default is the newest revision., schema: {type: integer}}
      responses:
        "200":
          description: The service if it differs. The count is no part of a revision.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/ObjectChange"}}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/rollback:
    post:
      operationId: rollBackService
      x-served-by: manager
      summary: Return a service to a revision
      description: It keeps the number of replicas, and refuses a job.
      parameters:
        - {name: id, in: path, required: true, description: The name or id of the service., schema: {type: string}}
        - {name: to, in: query, description: The default is the last other revision that succeeded., schema: {type: integer}}
        - {name: version, in: query, description: Refuses if the spec changed after this version., schema: {type: integer}}
      responses:
        "200":
          description: The rollback has started.
          content:
            application/json:
              schema: {type: object, properties: {Warnings: {description: A list of texts or null.}}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/autoscale:
    get:
      operationId: inspectAutoscaling
      x-served-by: manager
      summary: Describe the autoscaling of a service
      description: Serves `swarm service inspect --pretty`. The leader responds.
      parameters:
        - {name: id, in: path, required: true, description: The id or name of the service., schema: {type: string}}
      responses:
        "200":
          description: The status, or `null` if the service is not autoscaled.
          content:
            application/json:
              schema:
                type: [object, "null"]
                properties:
                  Min: {type: integer}
                  Max: {type: integer}
                  Replicas: {type: integer}
                  Paused: {type: boolean}
                  Metrics: {type: array, items: {$ref: "#/components/schemas/MetricFigures"}}
                  Obstacle: {enum: [max, quota, capacity, no-metric, null], description: Why the count cannot follow the load.}
                  Message: {type: string}
                  Decisions:
                    type: array
                    description: The last five, oldest first.
                    items:
                      type: object
                      properties:
                        At: {type: string, format: date-time}
                        From: {type: integer}
                        To: {type: integer}
                        Reason: {type: string}
                        Figures: {oneOf: [{$ref: "#/components/schemas/MetricFigures"}, {type: "null"}]}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/canary:
    get:
      operationId: inspectCanary
      x-served-by: manager
      summary: Describe the canary of a service
      description: Serves `swarm service inspect --pretty`. The counts of requests are about ten seconds old.
      parameters:
        - {name: id, in: path, required: true, description: The id or name of the service., schema: {type: string}}
      responses:
        "200":
          description: The canary, or `null` if none waits for its promotion.
          content:
            application/json:
              schema:
                type: [object, "null"]
                properties:
                  Stable: {$ref: "#/components/schemas/CanaryGroup"}
                  Canary: {$ref: "#/components/schemas/CanaryGroup"}
                  SharePercent: {type: [integer, "null"], description: The canary's share of the proxy's requests. Null without a route.}
                  PromotesAt: {type: [string, "null"], format: date-time, description: The earliest time of an automatic promotion.}
                  Tasks: {type: array, items: {type: string}, description: The ids of the canary tasks.}
                  IsAutomatic: {type: boolean, description: Whether the leader promotes the canary without a client.}
                  Message: {type: string, description: What the canary waits for.}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/volume-uses:
    get:
      operationId: listVolumeUses
      x-served-by: manager
      summary: List on which nodes the slots have their local volumes
      description: Serves `swarm node drain` and `swarm service inspect --pretty`.
      parameters:
        - {name: node, in: query, description: "Selects the volumes on this node.", schema: {type: string}}
        - {name: service, in: query, description: "Selects the slots of this service.", schema: {type: string}}
      responses:
        "200": {description: "A list of objects with Volume, Service, Slot, Node and Sticky."}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/volume-moves:
    get:
      operationId: listVolumeMoves
      x-served-by: manager
      summary: List the running moves of volumes, and the last ended ones
      description: Serves `swarm volume move`.
      responses:
        "200": {description: "A list of objects with ID, Volumes, Source, Target, Phase, Error, CopiedBytes and StartedAt."}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/volumes/{id}/move:
    post:
      operationId: moveVolume
      x-served-by: manager
      summary: Start to move a volume and its tasks to another node
      description: Serves `swarm volume move`.
      parameters:
        - {name: id, in: path, required: true, description: The name of the volume., schema: {type: string}}
        - {name: to, in: query, description: "The target. Without it the scheduler chooses.", schema: {type: string}}
        - {name: from, in: query, description: "The node of the copy, if several nodes have the volume.", schema: {type: string}}
      responses:
        "200": {description: "The move, as listVolumeMoves shows it."}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/volumes/{id}/cancel-move:
    post:
      operationId: cancelVolumeMove
      x-served-by: manager
      summary: Cancel the move of a volume
      description: Serves `swarm volume move --cancel`.
      parameters:
        - {name: id, in: path, required: true, description: The name of the volume., schema: {type: string}}
      responses:
        "200": {description: "The move, as listVolumeMoves shows it."}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/volumes/{id}/forget:
    post:
      operationId: forgetVolume
      x-served-by: manager
      summary: Give up the data of a volume on one node
      description: Serves `swarm volume forget`.
      parameters:
        - {name: id, in: path, required: true, description: The name of the volume., schema: {type: string}}
        - {name: node, in: query, description: "The node of the copy, if several nodes have the volume.", schema: {type: string}}
      responses:
        "200": {description: "The slots of that copy start on an empty volume."}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/volumes/{id}/adopt:
    post:
      operationId: adoptVolume
      x-served-by: manager
      summary: Declare which node has the data of a volume
      description: Serves `swarm volume adopt`.
      parameters:
        - {name: id, in: path, required: true, description: The name of the volume., schema: {type: string}}
        - {name: node, in: query, description: "The node that has the data.", schema: {type: string}}
        - {name: from, in: query, description: "The node of the copy, if several nodes have the volume.", schema: {type: string}}
        - {name: slot, in: query, description: "Binds only this slot, such as `db.2`, and ignores `from`.", schema: {type: string}}
      responses:
        "200": {description: "The slots run on that node."}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/services/{id}/promote:
    post:
      operationId: promoteCanary
      x-served-by: manager
      summary: Start the rolling update of a service to its canary
      description: Serves `swarm service promote`. All canary tasks must run.
      parameters:
        - {name: id, in: path, required: true, description: The id or name of the service., schema: {type: string}}
        - {name: version, in: query, description: Fails the request if the spec has changed since this version., schema: {type: integer}}
      responses:
        "200": {description: The update has started.}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/routes:
    get:
      operationId: listRoutes
      x-served-by: manager
      summary: List the routes of the reverse proxy with their certificates and problems
      description: Serves `swarm route ls` and `swarm route ca`. The response has no keys.
      responses:
        "200":
          description: The routes, sorted by host.
          content:
            application/json:
              schema:
                type: object
                required: [Enabled, CACert, Routes]
                properties:
                  Enabled: {type: boolean, description: Whether the proxy is on. Otherwise there are no routes.}
                  CACert: {type: string, description: The PEM root of the cluster's CA for routes. Empty until the proxy has been on.}
                  Routes:
                    type: array
                    items: {$ref: "#/components/schemas/RouteStatus"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/networks/diagnose:
    get:
      operationId: diagnoseNetworks
      x-served-by: manager
      summary: Compare the observed and the desired network state of each node
      description: Serves `swarm network diagnose`. A node that does not respond within 14 s has an entry with an `Error`.
      parameters:
        - name: network
          in: query
          description: The name, the id or an id prefix of one network. The default is all networks.
          schema: {type: string}
      responses:
        "200":
          description: One entry for each node, sorted by host name.
          content:
            application/json:
              schema:
                type: array
                items: {$ref: "#/components/schemas/NodeDiagnosis"}
        "400":
          $ref: "#/components/responses/Error"
          description: Several networks match.
        "404":
          $ref: "#/components/responses/Error"
          description: No network matches.
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/backup:
    post:
      operationId: backup
      x-served-by: manager
      summary: Stream a consistent copy of the cluster's state
      description: |
        The stream contains all secrets and the root key in clear text; `swarm backup` compresses and encrypts it. The request changes
        nothing. Its method is `POST`, so that a proxy which allows only `GET` rejects it. The stream blocks no write, and slows to
        16 MB/s while the cluster commits writes.
      responses:
        "200":
          description: The backup. A stream without its last line is incomplete.
          content:
            application/octet-stream:
              schema: {$ref: "#/components/schemas/BackupStream"}
        "500": {$ref: "#/components/responses/NoLeader"}
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/backup/saved:
    post:
      operationId: recordBackup
      x-served-by: manager
      summary: Record the present time as the time of the last backup
      description: A client calls it after it has stored a backup. The metrics show the time.
      responses:
        "200":
          description: The time is stored. The body is empty.
        "500":
          $ref: "#/components/responses/Error"
          description: The cluster has no leader, or the write failed. The message says if the write may still be stored.
        "503": {$ref: "#/components/responses/NoManager"}
  /swarm/restore:
    post:
      operationId: restore
      x-served-by: agent
      summary: Start the cluster of a backup, with this host as its only manager
      description: |
        The host must not be in a swarm. The agent reads the whole body first, so a broken upload changes nothing. The response comes
        when the manager is ready. An empty parameter has its default.
      parameters:
        - name: ListenAddr
          in: query
          description: The address or interface to listen on, with an optional port.
          schema: {type: string, default: "0.0.0.0:2377"}
        - name: AdvertiseAddr
          in: query
          description: The address, interface or host name that other nodes connect to, with an optional port. The default is detected.
          schema: {type: string}
        - name: DataPathAddr
          in: query
          description: The address or interface for VXLAN. The default is the advertised address.
          schema: {type: string}
        - name: Availability
          in: query
          description: The availability of this node.
          schema:
            type: string
            enum: [active, pause, drain]
            default: active
      requestBody:
        required: true
        description: The stream of `POST /swarm/backup`, not the encrypted file of `swarm backup`.
        content:
          application/octet-stream:
            schema: {$ref: "#/components/schemas/BackupStream"}
      responses:
        "200":
          description: The id of this node.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Id"}
        "400":
          $ref: "#/components/responses/Error"
          description: The body is not a backup, a newer version wrote it, or a parameter is invalid.
        "413":
          $ref: "#/components/responses/Error"
          description: The body is larger than 16 GiB.
        "500":
          $ref: "#/components/responses/Error"
          description: The manager did not start with this backup, or the agent could not save its state.
        "503":
          $ref: "#/components/responses/Error"
          description: This host or its dockerd is already in a swarm, or the operation was interrupted.
  /swarm/reconnect:
    post:
      operationId: reconnect
      x-served-by: agent
      summary: Change the addresses of this node, or the manager that it contacts
      description: Serves `swarm reconnect`. The node keeps its id and its tasks. An error changes nothing.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/ReconnectRequest"}
      responses:
        "200":
          description: The addresses are stored, and the node connects in the background. The body is empty.
        "400":
          $ref: "#/components/responses/Error"
          description: The body or an address is invalid.
        "413":
          $ref: "#/components/responses/Error"
          description: The body is larger than 4 MiB.
        "500":
          $ref: "#/components/responses/Error"
          description: The agent could not save its state.
        "503":
          $ref: "#/components/responses/Error"
          description: This node is in no swarm or is locked, or no manager of its swarm responds at the remote address.
  /swarm/renew-expired:
    post:
      operationId: renewExpired
      x-served-by: manager
      summary: Let nodes renew their expired certificates through this manager for one hour
      description: |
        Serves `swarm ca --renew-expired`. The request needs no leader. A node gets a certificate only if the cluster still lists it with
        the key of the expired one. A restart of the manager ends the hour.
      responses:
        "200":
          description: The hour has begun. The body is empty.
        "503": {$ref: "#/components/responses/NoManager"}
components:
  responses:
    Error:
      description: The request failed.
      content:
        application/json:
          schema:
            type: object
            required: [message]
            properties:
              message: {type: string, description: The cause of the failure.}
    NoLeader:
      $ref: "#/components/responses/Error"
      description: The cluster has no leader, or the manager did not complete the request.
    NoManager:
      $ref: "#/components/responses/Error"
      description: This node is not a manager, or its manager is locked or not ready.
  schemas:
    MetricFigures:
      type: object
      description: The amounts are per replica, in cores, bytes or requests per second.
      properties:
        Metric: {enum: [cpu, memory, requests]}
        Usage: {type: [number, "null"]}
        Target: {type: number}
    Rebalance:
      type: object
      properties:
        Moves:
          type: array
          items:
            type: object
            properties:
              ServiceID: {type: string}
              Service: {type: string}
              Slot: {type: integer}
              From: {type: string, description: A hostname.}
              To: {type: string, description: A hostname.}
              State: {type: string, enum: [waiting, moving, moved, failed, cancelled]}
              Error: {type: string}
        Skipped:
          type: array
          description: The services that a plan leaves alone.
          items:
            type: object
            properties:
              Service: {type: string}
              Reason: {type: string}
        Truncated: {type: boolean, description: Whether the plan has reached its size limit.}
    CanaryGroup:
      type: object
      properties:
        Image: {type: string, description: The image of these tasks.}
        Running: {type: integer, description: The number of running tasks.}
        Desired: {type: integer, description: The desired number of tasks.}
        Requests: {type: integer, description: The requests that the proxies have sent to them during the canary.}
        FailedRequests: {type: integer, description: The failed connections and the responses with a status from 500 to 599.}
    Grant:
      type: object
      properties:
        Kind: {type: string, description: A flag of `swarm stack grant`.}
        Value: {type: string}
    Amounts:
      type: object
      description: By replicas, cpu (billionths of a core), memory (bytes), ports, networks, secret-bytes and config-bytes.
      additionalProperties: {type: integer}
    DefaultLimits:
      type: object
      properties:
        NanoCPUs: {type: [integer, "null"]}
        MemoryBytes: {type: [integer, "null"]}
        Pids: {type: [integer, "null"]}
    StackPolicy:
      type: object
      properties:
        ID: {type: string}
        Version: {type: object, properties: {Index: {type: integer}}}
        Name: {type: string}
        Restricted: {type: boolean}
        Grants: {type: array, items: {$ref: "#/components/schemas/Grant"}}
        Quota: {$ref: "#/components/schemas/Amounts"}
        DefaultLimits: {$ref: "#/components/schemas/DefaultLimits"}
        Constraints: {type: array, items: {type: string}}
    StackPolicyUpdate:
      type: object
      properties:
        Grant: {type: array, items: {$ref: "#/components/schemas/Grant"}}
        Revoke: {type: array, items: {$ref: "#/components/schemas/Grant"}}
        Quota: {$ref: "#/components/schemas/Amounts"}
        Unlimited: {type: array, items: {type: string}}
        DefaultLimits: {$ref: "#/components/schemas/DefaultLimits"}
        AddConstraints: {type: array, items: {type: string}}
        RemoveConstraints: {type: array, items: {type: string}}
    StackStatus:
      type: object
      properties:
        Name: {type: string}
        Services: {type: integer}
        Usage: {$ref: "#/components/schemas/Amounts"}
        Policy: {oneOf: [{$ref: "#/components/schemas/StackPolicy"}, {type: "null"}]}
    StackSpec:
      type: object
      description: At most 2000 objects. Each has its full name and the label `com.docker.stack.namespace`.
      properties:
        Networks: {type: array, items: {type: object, description: The body of `POST /networks/create`.}}
        Secrets: {type: array, items: {type: object, description: Docker's `SecretSpec`. Without `Data` it keeps the stored data.}}
        Configs: {type: array, items: {type: object, description: Docker's `ConfigSpec`. Without `Data` it keeps the stored data.}}
        Services:
          type: array
          items:
            type: object
            properties:
              Spec: {type: object, description: Docker's `ServiceSpec`. It refers to other objects by name.}
              DependsOn:
                type: array
                items:
                  type: object
                  properties:
                    Service: {type: string}
                    Condition: {type: string, enum: [service_started, service_healthy, service_completed_successfully]}
                    Optional: {type: boolean}
    DeployRequest:
      type: object
      properties:
        Stack: {$ref: "#/components/schemas/StackSpec"}
        Prune: {type: boolean}
        Rollback: {type: string, enum: [service, stack]}
        TimeoutSeconds: {type: integer, description: The longest time without progress. Zero selects the default.}
        Base: {type: string, description: The `Base` of a plan. The manager refuses the request if the stack has changed since.}
        RegistryAuth: {type: object, additionalProperties: {type: string}, description: A value of `X-Registry-Auth` by service.}
        Source: {type: object, properties: {Text: {type: string}}, description: The stack file for the editor of the web UI.}
    DeployStarted:
      type: object
      properties:
        Number: {type: integer, description: The number of the deployment. A stack that was removed and deployed again repeats none.}
        Changes: {type: array, items: {$ref: "#/components/schemas/ObjectChange"}}
        Warnings: {type: array, items: {type: string}}
    Deployment:
      type: object
      properties:
        Number: {type: integer}
        Revision: {type: integer}
        Outcome: {type: string, enum: [deploying, rolling back, succeeded, failed, rolled back, superseded]}
        Message: {type: string}
        Services:
          type: array
          items:
            type: object
            properties:
              Name: {type: string}
              ID: {type: string, description: Null until the service exists.}
              Phase: {type: string, enum: [waiting, updating, canary, done, unchanged, failed, rolled back, skipped]}
              Ready: {type: integer}
              Desired: {type: integer}
              Message: {type: string}
              FailedTask: {type: string, description: The task whose log explains a failure. May be null.}
    StackPlan:
      type: object
      properties:
        Base: {type: string}
        Changes: {type: array, items: {$ref: "#/components/schemas/ObjectChange"}}
        Images: {type: object, additionalProperties: {type: string}}
        Errors: {type: array, items: {type: string}, description: The reasons for which the manager would refuse the deployment.}
        Warnings: {type: array, items: {type: string}}
    ConvertRequest:
      type: object
      properties:
        Text: {type: string}
        Files: {type: object, additionalProperties: {type: string, format: byte}, description: By their path relative to the stack file.}
        Variables: {type: object, additionalProperties: {type: string}}
    ConvertResponse:
      type: object
      description: "`Stack` is null if a diagnostic is an error. `Line` counts from 1, and is null if it is unknown."
      properties:
        Stack: {$ref: "#/components/schemas/StackSpec"}
        Source: {description: The `Source` for the deployment. It is null if the text holds the value of a secret.}
        Diagnostics:
          type: array
          items: {type: object, properties: {Message: {type: string}, IsError: {type: boolean}, Line: {type: integer}}}
    Revision:
      type: object
      properties:
        Number: {type: integer, description: Counts from 1.}
        CreatedAt: {type: string, format: date-time}
        CreatedBy: {type: string, description: Empty if the managers made the revision.}
        Outcome: {type: string, enum: [deploying, rolling back, succeeded, failed, rolled back, superseded]}
        Description: {type: string}
    ObjectChange:
      type: object
      properties:
        Kind: {type: string, enum: [network, secret, config, service]}
        Name: {type: string}
        ID: {type: string}
        Action: {type: string, enum: [create, update, remove]}
        Fields:
          type: array
          description: "`Old` is null for an added field, and `New` for a removed one."
          items: {type: object, properties: {Path: {type: string}, Old: {type: string}, New: {type: string}}}
        Effect: {type: string, description: What happens to the tasks and why.}
    StackCheck:
      type: object
      properties:
        Services: {type: array, items: {type: object}}
        Networks: {type: array, items: {type: object}}
        Secrets: {type: array, items: {type: object}}
        Configs: {type: array, items: {type: object}}
    Violation:
      type: object
      properties:
        Object: {type: string}
        Field: {type: string}
        Message: {type: string}
        Grant: {oneOf: [{$ref: "#/components/schemas/Grant"}, {type: "null"}]}
    AuditRecord:
      type: object
      properties:
        Sequence: {type: integer, readOnly: true, description: Increases by one with each record of the cluster.}
        Time: {type: string, format: date-time}
        User: {type: string, description: "A user, `service:NAME`, `(local)` or `(unknown)`."}
        Address: {type: string, description: "The client's IP address, its uid on a local socket, or its task."}
        Action: {type: string, examples: [service.update, task.exec, login]}
        Object: {type: string, description: The name of the object.}
        Stack: {type: string, description: Empty for an object without a stack.}
        Verdict: {type: string, enum: [allowed, denied]}
        Detail: {type: string, maxLength: 512, description: "What changed, or why the request was refused."}
    Id:
      type: string
      pattern: "^[0-9a-z]{25}$"
    PayloadUsage:
      type: object
      required: [ID, Current, Services]
      properties:
        ID: {type: string}
        Current: {type: integer, minimum: 1, description: The version that a new service gets.}
        Services:
          type: object
          description: The versions in ascending order, by the name of a service.
          additionalProperties: {type: array, items: {type: integer, minimum: 1}}
    RouteStatus:
      type: object
      description: A route, or a service whose labels have problems and define no route.
      required: [Name, Host, Service, HealthyTasks, DesiredTasks, Certificates, Problems]
      properties:
        Name: {type: string, description: The name in metrics and logs. Empty for a service without a route.}
        Host: {type: string, description: "The host and the path, or the rule if it has other conditions."}
        Service: {type: string, description: The name of the service that has the labels.}
        HealthyTasks: {type: integer}
        DesiredTasks: {type: integer}
        Certificates:
          type: array
          description: The served certificate of each name. Empty for a route without TLS.
          items:
            type: object
            required: [Name, Source, Secret, ExpiresAt]
            properties:
              Name: {type: string, description: Empty for the certificate of unknown names.}
              Source: {type: string, enum: [secret, acme, cluster-ca]}
              Secret: {type: string, description: The name of the secret if that is the source.}
              ExpiresAt: {type: string, format: date-time}
        Problems:
          type: array
          items: {$ref: "#/components/schemas/Finding"}
    Finding:
      type: object
      description: The result of one check.
      required: [Severity, NodeID, Hostname, Check, Message, Advice]
      properties:
        Severity:
          type: string
          enum: [ok, warning, error]
          description: With `warning` the cluster works, but a failure is near or a feature is unavailable.
        NodeID:
          description: Null for the whole cluster, and for a host outside a swarm.
          oneOf:
            - $ref: "#/components/schemas/Id"
            - type: "null"
        Hostname: {type: string, description: Empty for the whole cluster.}
        Check: {type: string, description: A stable name for scripts. docs/guides/troubleshooting.md lists the names.}
        Message: {type: string, description: What the check observed.}
        Advice: {type: string, description: The action that the operator should take. Empty if the check passed.}
      examples:
        - Severity: ok
          NodeID: null
          Hostname: ""
          Check: quorum
          Message: 1 of 1 managers are reachable, and the quorum is 1
          Advice: ""
    NodeDiagnosis:
      type: object
      description: The kernel and DNS state of a node, as its agent observed it before any repair.
      required: [NodeID, Hostname, Error, Problems, Repaired, Networks]
      properties:
        NodeID: {$ref: "#/components/schemas/Id"}
        Hostname: {type: string}
        Error: {type: string, description: The reason why the node gave no diagnosis. Empty if it responded.}
        Problems:
          type: array
          description: Messages about features or resources that the node lacks.
          items: {type: string}
        PortHandovers:
          type: object
          description: The cluster's labels `swarm.adopt.ports.SERVICE` that the node has applied, by the name of the service.
          additionalProperties: {type: string, enum: [standby, override]}
        Repaired:
          type: integer
          minimum: 0
          description: The number of externally changed entries that the agent has repaired since it started.
        Networks:
          type: array
          description: The networks that the node needs.
          items: {$ref: "#/components/schemas/NetworkDiagnosis"}
    NetworkDiagnosis:
      type: object
      description: One network on one node.
      required: [ID, Name, Error, Entries]
      properties:
        ID: {$ref: "#/components/schemas/Id"}
        Name: {type: string}
        Error: {type: string, description: The reason why the kernel's entries could not be read. Empty on success.}
        Entries:
          type: object
          description: The entries by kind, such as `routes`, `neighbours`, `forwarding` or `names`.
          additionalProperties: {$ref: "#/components/schemas/DiagnosedEntries"}
    DiagnosedEntries:
      type: object
      description: The entries of one kind. They are consistent if both lists are empty.
      required: [Desired, Actual, Missing, Unexpected]
      properties:
        Desired: {type: integer, minimum: 0, description: The number of desired entries.}
        Actual: {type: integer, minimum: 0, description: The number of observed entries.}
        Missing:
          type: array
          description: The first desired entries that are absent or different.
          maxItems: 20
          items: {type: string}
        Unexpected:
          type: array
          description: The first observed entries that are undesired or different.
          maxItems: 20
          items: {type: string}
    ReconnectRequest:
      type: object
      description: An absent or empty field keeps its value.
      properties:
        ListenAddr: {type: string, description: "The address or interface to listen on, with an optional port."}
        AdvertiseAddr: {type: string, description: "The address, interface or host name that other nodes connect to, with an optional port."}
        DataPathAddr: {type: string, description: The address or interface for VXLAN.}
        RemoteAddrs:
          type: array
          description: The address of a manager, with the default port 2377. Only the first item counts.
          items: {type: string}
    BackupStream:
      type: string
      contentMediaType: application/octet-stream
      description: |
        Three parts: a `BackupHeader` as one line of JSON, the state in an internal binary format, and the bytes
        `\nend of swarm backup\n`.
    BackupHeader:
      type: object
      description: The origin of a backup, and the number of its objects by kind.
      required: [Format, Version, CreatedAt, ClusterID, Index, Nodes, Services, Tasks, Networks, Secrets, Configs]
      properties:
        Format: {type: integer, description: The layout of the stream. This release writes 1.}
        Version: {type: string, description: The version of the manager that wrote the backup.}
        CreatedAt: {type: string, format: date-time}
        ClusterID: {$ref: "#/components/schemas/Id"}
        Index: {type: integer, minimum: 0, description: The backup contains the Raft log up to this index.}
        Nodes: {type: integer, minimum: 0}
        Services: {type: integer, minimum: 0}
        Tasks: {type: integer, minimum: 0}
        Networks: {type: integer, minimum: 0}
        Secrets: {type: integer, minimum: 0}
        Configs: {type: integer, minimum: 0}
    Rights:
      type: object
      description: Has either `Stacks` or `Cluster`.
      properties:
        Role: {type: string, enum: [viewer, operator, deployer, admin], default: viewer}
        Stacks: {type: array, maxItems: 256, items: {type: string}}
        Cluster: {type: boolean}
        Allow: {type: array, items: {type: string, enum: [env, configs, logs]}}
    User:
      type: object
      properties:
        ID: {type: string}
        Version: {type: object, properties: {Index: {type: integer}}}
        CreatedAt: {type: string, format: date-time}
        UpdatedAt: {type: string, format: date-time}
        Name: {type: string}
        Rights: {$ref: "#/components/schemas/Rights"}
        Credentials:
          type: array
          items:
            type: object
            properties:
              ID: {type: string}
              Kind: {type: string, enum: [certificate, token]}
              CreatedAt: {type: string, format: date-time}
              ExpiresAt: {type: string, format: date-time}
    UserCreate:
      type: object
      required: [Name, Rights]
      properties:
        Name: {type: string, maxLength: 63, pattern: "^[a-z0-9][a-z0-9.@-]*$"}
        Rights: {$ref: "#/components/schemas/Rights"}
        Credential: {$ref: "#/components/schemas/CredentialRequest"}
    CredentialRequest:
      type: object
      properties:
        Kind: {type: string, enum: [certificate, token], default: certificate}
        Expiry: {type: integer, description: The validity in nanoseconds. Zero stands for 90 days. The maximum is 10 years.}
        Keep: {type: boolean, description: Keeps the earlier credentials valid. A user can have 8.}
    IssuedCredential:
      type: object
      properties:
        User: {$ref: "#/components/schemas/User"}
        ExpiresAt: {type: string, format: date-time}
        Addresses: {type: array, items: {type: string}, description: "Each `host:port` of the API, the preferred one first."}
        CACertificate: {type: string, description: The PEM root that verifies the API port.}
        Certificate: {type: string, description: PEM. Empty for a token.}
        Key: {type: string, description: PEM. Empty for a token.}
        Token: {type: string, description: The bearer token. Empty for a certificate.}
        Warnings: {type: array, items: {type: string}}
