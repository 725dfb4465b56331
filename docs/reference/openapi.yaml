# `make reference` generates this file from `manager/api/src/endpoints.rs`.
openapi: "3.1.0"
info:
  description: |
    The agent's socket serves the Docker Engine API. This file describes only the endpoints that Docker lacks.

        curl --unix-socket /run/swarm/swarm.sock http://localhost/swarm/doctor

    Access to the socket is the only authentication there. The API port serves the operations of the `manager` to users, and responds
    with 401 to an invalid credential and with 403 to a missing right. A path may start with an API version, such as `/v1.44`. A
    version that the agent does not support gives status 400.

    `x-served-by` names the daemon that answers. The agent forwards an operation of the `manager` to the manager on its own host, so that
    operation fails on a worker with status 503. Without a leader the status is 500. `x-right` names the right that a user needs.

    Each write, also one of Docker's API, takes the parameter `quorum`. It applies if the write would stop a member that its service cannot
    spare: `keep` refuses with status 409, `wait` stores the write and holds that stop, and `ignore` stops the member. The default is `wait` for
    the update of a node, and otherwise `keep`.
  license:
    identifier: Apache-2.0
    name: Apache-2.0
  title: Swarm's additions to the Docker Engine API
  version: 0.4.0-dev
servers:
- description: The Unix socket /run/swarm/swarm.sock. The host name is ignored.
  url: http://localhost
paths:
  "/exec/{id}/ws":
    get:
      description: Only the API port serves it. Both sides send binary messages of at most 256 KiB. The close code is 1000 only if the process has ended. If the client leaves first, the process receives Ctrl-C and Ctrl-D.
      operationId: startTerminal
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "101":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Start an exec with a TTY on a WebSocket
      x-right: exec
      x-served-by: manager
  /swarm/alert-silences:
    post:
      description: ""
      operationId: silenceAlerts
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/SilenceRequest"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Silence"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Start, replace or end the silence of a subject
      x-right: cluster
      x-served-by: manager
  /swarm/alerts:
    get:
      description: Serves `swarm alert ls`. The response has no URLs.
      operationId: listAlerts
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/AlertStatus"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the channels of alerts, the silences and the last alerts
      x-right: cluster
      x-served-by: manager
  "/swarm/alerts/{id}":
    delete:
      description: ""
      operationId: removeAlertChannel
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Remove a channel of alerts
      x-right: cluster
      x-served-by: manager
    post:
      description: ""
      operationId: addAlertChannel
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/AlertChannelCreate"
        required: true
      responses:
        "201":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/AlertChannel"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Add a channel of alerts under this name
      x-right: cluster
      x-served-by: manager
  "/swarm/alerts/{id}/test":
    post:
      description: A failed delivery gets status 502.
      operationId: testAlertChannel
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Send a test message from the leader to a channel
      x-right: cluster
      x-served-by: manager
  /swarm/audit:
    get:
      description: Serves `swarm audit`. An admin of named stacks gets only their records.
      operationId: listAuditRecords
      parameters:
      - description: Unix seconds with an optional fraction.
        in: query
        name: since
        required: false
        schema:
          type: string
      - description: Keeps the response open for new records.
        in: query
        name: follow
        required: false
        schema:
          type: boolean
      - description: ""
        in: query
        name: user
        required: false
        schema:
          type: string
      - description: ""
        in: query
        name: stack
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/x-ndjson:
              schema:
                $ref: "#/components/schemas/AuditRecord"
                description: One object per line.
          description: One record per line, oldest first.
        default:
          $ref: "#/components/responses/Error"
      summary: Read the audit log
      x-right: audit
      x-served-by: manager
  /swarm/audit/records:
    post:
      description: The managers store logins, execs and refusals this way. The API port serves it to no user.
      operationId: appendAuditRecord
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/AuditRecord"
        required: true
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Append a record to the audit log
      x-right: cluster
      x-served-by: manager
  /swarm/backup:
    post:
      description: The stream contains all secrets and the root key in clear text; `swarm backup` compresses and encrypts it. The request changes nothing. Its method is `POST`, so that a proxy which allows only `GET` rejects it. The stream blocks no write, and slows to 16 MB/s while the cluster commits writes. It has a `BackupHeader` on one line, the state in an internal format, and the line `end of swarm backup`.
      operationId: backup
      parameters: []
      responses:
        "200":
          content:
            application/octet-stream:
              schema:
                type: string
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Stream a consistent copy of the cluster's state
      x-right: cluster
      x-served-by: manager
  /swarm/backup-runs:
    get:
      description: ""
      operationId: listBackupRuns
      parameters:
      - description: Selects this run instead, also if it is one of the last that have ended.
        in: query
        name: id
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/BackupRunStatus"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the active backups and verifications with their progress
      x-right: read
      x-served-by: manager
  /swarm/backup/saved:
    post:
      description: A client calls it after it has stored a backup. The metrics show the time.
      operationId: recordBackup
      parameters: []
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Record the present time as the time of the last backup
      x-right: cluster
      x-served-by: manager
  /swarm/backups:
    get:
      description: Serves `swarm backup ls`. The response has no key and no credentials.
      operationId: listBackups
      parameters:
      - description: Selects the sources with this name, and lists all their snapshots.
        in: query
        name: name
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/BackupListing"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the data with and without backups
      x-right: read
      x-served-by: manager
  /swarm/backups/accept:
    post:
      description: Serves `swarm backup accept`. A client that is no admin of the cluster needs the grant `--field BackupRetention`.
      operationId: acceptBackupLoss
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/BackupSelection"
        required: true
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Let the backups from before a loss of data or a shorter retention expire
      x-right: deploy
      x-served-by: manager
  /swarm/backups/disable:
    post:
      description: The existing ones can still be verified and restored.
      operationId: disableBackups
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/BackupSettingsStatus"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Stop the backups and their active runs
      x-right: cluster
      x-served-by: manager
  /swarm/backups/enable:
    post:
      description: A target that a manager cannot write or open gets status 502.
      operationId: enableBackups
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/BackupEnableRequest"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/BackupEnableResponse"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Enable the backups and start the first one, or change their settings
      x-right: cluster
      x-served-by: manager
  /swarm/backups/forget:
    post:
      description: Serves `swarm backup forget`.
      operationId: forgetBackups
      parameters:
      - description: Gives up all snapshots of retired data whose verification has failed.
        in: query
        name: all
        required: false
        schema:
          type: boolean
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/BackupSelection"
        required: true
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Give up the snapshots that are missing in the target
      x-right: cluster
      x-served-by: manager
  /swarm/backups/run:
    post:
      description: It also saves the other volumes of the same tasks, the images and the state.
      operationId: startBackup
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/BackupSelection"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StartedBackupRun"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Start a backup
      x-right: scale
      x-served-by: manager
  /swarm/backups/verify:
    post:
      description: ""
      operationId: verifyBackups
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/BackupSelection"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StartedBackupRun"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Start to read backups back from the target
      x-right: scale
      x-served-by: manager
  /swarm/build:
    post:
      description: The API port serves it to the admins of the cluster. Closing the connection cancels the build. The body is a `BuildRequest` on one line, followed by the context as a tar archive. Without tags the status 204 says that the client may build.
      operationId: buildImage
      parameters:
      - description: The tags of the image, with commas and without a registry.
        in: query
        name: images
        required: false
        schema:
          type: string
      requestBody:
        content:
          application/octet-stream:
            schema:
              type: string
        required: true
      responses:
        "200":
          content:
            application/x-ndjson:
              schema:
                $ref: "#/components/schemas/BuildEvent"
                description: One object per line.
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Build an image on this manager and pin it
      x-right: cluster
      x-served-by: agent
  /swarm/config-versions:
    get:
      description: Serves `swarm config ls`. New data goes to Docker's `POST /configs/{id}/update`.
      operationId: listConfigVersions
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/PayloadUsage"
                type: array
          description: A config without an entry is at version 1, and no visible service uses it.
        default:
          $ref: "#/components/responses/Error"
      summary: List the versions of configs that services run
      x-right: read
      x-served-by: manager
  "/swarm/dns-zones/{id}":
    delete:
      description: Serves `swarm route zone rm`.
      operationId: removeDnsZone
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: Removes it although the record of a challenge may remain.
        in: query
        name: force
        required: false
        schema:
          type: boolean
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Remove a DNS zone
      x-right: cluster
      x-served-by: manager
    post:
      description: Serves `swarm route zone set`. The leader answers the ACME challenge DNS-01 in it.
      operationId: storeDnsZone
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/DnsZoneSpec"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UpdateResponse"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Store or replace a DNS zone
      x-right: cluster
      x-served-by: manager
  /swarm/doctor:
    get:
      description: Serves `swarm doctor`. The request needs neither dockerd nor a leader, and a failed check is a finding with status 200. On a manager, the agent adds the findings that the leader collects from all nodes, and waits up to 25 s for them. On a worker, and without a leader, the response covers only this host.
      operationId: doctor
      parameters:
      - description: "`cluster` checks all nodes. `local` checks this host. `setup` returns only the problems of this host that matter after an init or a join. The default is `cluster`."
        in: query
        name: scope
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/Finding"
                type: array
          description: The findings. Except with `setup`, they include the checks that passed.
        default:
          $ref: "#/components/responses/Error"
      summary: Check the hosts, the cluster and the paths between nodes
      x-right: cluster
      x-served-by: agent
  /swarm/leader-faults:
    get:
      description: Only managers call it. The API port does not serve it.
      operationId: readLeaderFaults
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema: true
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Read the faults that only the leader observes
      x-right: cluster
      x-served-by: manager
  /swarm/login:
    post:
      description: Only the API port serves it. Other requests need no login before them.
      operationId: login
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/User"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Check a credential and record a login
      x-right: read
      x-served-by: manager
  /swarm/login-links:
    post:
      description: The link works once, within five minutes. The API port must be on. A service account gets no link.
      operationId: createLoginLink
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/LoginLinkRequest"
        required: true
      responses:
        "201":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/LoginLink"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Issue a link that logs one browser in
      x-right: read
      x-served-by: manager
  /swarm/logs:
    get:
      description: "Needs the right `logs`, and exactly one of `stack`, `service` and `task`. The existing lines come first, in the order of their times: at most 50,000 lines and 8 MiB. A request reads at most 200 tasks on 50 nodes, running tasks first. A `system` line says what is left out. With `follow`, the lines of a node that needs more than three seconds come later."
      operationId: readLogs
      parameters:
      - description: The number of existing lines of all tasks together, or `all`. Among more than ten tasks, each has a limited share. The default is `all`.
        in: query
        name: tail
        required: false
        schema:
          type: string
      - description: A time in RFC 3339. `until` excludes `follow`.
        in: query
        name: since
        required: false
        schema:
          type: string
      - description: A time in RFC 3339. `until` excludes `follow`.
        in: query
        name: until
        required: false
        schema:
          type: string
      - description: A regular expression. The nodes send only the lines that match, and `tail` counts those.
        in: query
        name: grep
        required: false
        schema:
          type: string
      - description: Adds the logs that the nodes have kept of removed tasks. The stack or the service may be a removed one.
        in: query
        name: all
        required: false
        schema:
          type: boolean
      - description: Keeps the response open for new lines, tasks and services.
        in: query
        name: follow
        required: false
        schema:
          type: boolean
      - description: ""
        in: query
        name: stack
        required: false
        schema:
          type: string
      - description: ""
        in: query
        name: service
        required: false
        schema:
          type: string
      - description: ""
        in: query
        name: task
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/x-ndjson:
              schema:
                $ref: "#/components/schemas/LogLine"
                description: One object per line.
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Read the log of a stack, a service or a task
      x-right: logs
      x-served-by: manager
  /swarm/logs/stream:
    get:
      description: Serves `swarm stack logs`, and `swarm service logs` with `--all`, `--grep` or `--until`. Needs exactly one of `stack`, `service` and `task`. The response has no limits and no order between tasks.
      operationId: streamLogs
      parameters:
      - description: The number of existing lines of each task, or `all`. The default is `all`.
        in: query
        name: tail
        required: false
        schema:
          type: string
      - description: A time in RFC 3339. `until` excludes `follow`.
        in: query
        name: since
        required: false
        schema:
          type: string
      - description: A time in RFC 3339. `until` excludes `follow`.
        in: query
        name: until
        required: false
        schema:
          type: string
      - description: A regular expression. The nodes send only the lines that match, and `tail` counts those.
        in: query
        name: grep
        required: false
        schema:
          type: string
      - description: Adds the logs that the nodes have kept of removed tasks. The stack or the service may be a removed one.
        in: query
        name: all
        required: false
        schema:
          type: boolean
      - description: Keeps the response open for new lines, tasks and services.
        in: query
        name: follow
        required: false
        schema:
          type: boolean
      - description: Starts each line with its time.
        in: query
        name: timestamps
        required: false
        schema:
          type: boolean
      - description: Adds Docker's attributes to each line, and `com.docker.swarm.slot.name` with `SERVICE.SLOT`.
        in: query
        name: details
        required: false
        schema:
          type: boolean
      - description: ""
        in: query
        name: stack
        required: false
        schema:
          type: string
      - description: ""
        in: query
        name: service
        required: false
        schema:
          type: string
      - description: ""
        in: query
        name: task
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/octet-stream:
              schema:
                type: string
          description: Docker's multiplexed stream, also for a task with a terminal.
        default:
          $ref: "#/components/responses/Error"
      summary: Stream the log of a stack, a service or a task
      x-right: logs
      x-served-by: manager
  /swarm/networks/diagnose:
    get:
      description: Serves `swarm network diagnose`. A node that does not respond within 14 s has an entry with an `Error`.
      operationId: diagnoseNetworks
      parameters:
      - description: The name, the id or an id prefix of one network. The default is all networks.
        in: query
        name: network
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/NodeDiagnosis"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Compare the observed and the desired network state of each node
      x-right: cluster
      x-served-by: manager
  "/swarm/nodes/{id}/devices":
    get:
      description: Serves `swarm node inspect --pretty`. The list is empty for a client of named stacks.
      operationId: listNodeDevices
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/DeviceStatus"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the counted devices of a node
      x-right: read
      x-served-by: manager
  /swarm/rebalance:
    delete:
      description: Serves `swarm node rebalance --cancel`.
      operationId: cancelRebalance
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Rebalance"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Cancel the moves that have not begun
      x-right: cluster
      x-served-by: manager
    get:
      description: A move leaves the list when its task is deleted.
      operationId: inspectRebalance
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Rebalance"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Show the last rebalance that had moves
      x-right: cluster
      x-served-by: manager
    post:
      description: Serves `swarm node rebalance`. The managers perform the moves without the client. Only one rebalance runs at a time.
      operationId: startRebalance
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Rebalance"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Plan and start a rebalance
      x-right: cluster
      x-served-by: manager
  /swarm/rebalance/plan:
    get:
      description: Serves `swarm node rebalance --dry-run`.
      operationId: planRebalance
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Rebalance"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Plan a rebalance and change nothing
      x-right: cluster
      x-served-by: manager
  /swarm/reconnect:
    post:
      description: Serves `swarm reconnect`. The node keeps its id and its tasks. It reads `ListenAddr`, `AdvertiseAddr`, `DataPathAddr` and the first of `RemoteAddrs`. An empty one keeps its value. An error changes nothing, unless it comes from the wait for the connection.
      operationId: reconnect
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              description: The body of Docker's `POST /swarm/join`.
              type: object
        required: true
      responses:
        "200":
          description: The addresses are stored, and the node is connected. The body is empty.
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
          description: This node is in no swarm or is locked, or no manager of its swarm responds at the remote address. Or the addresses are stored, but the node is refused as a copy, or is not connected after 60 s.
        default:
          $ref: "#/components/responses/Error"
      summary: Change the addresses of this node, or the manager that it contacts
      x-right: cluster
      x-served-by: agent
  /swarm/recovery:
    get:
      description: Serves `swarm restore`, which waits for the data.
      operationId: inspectRecovery
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/RecoveryStatus"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Show what a restored swarm still lacks
      x-right: cluster
      x-served-by: manager
  /swarm/registries:
    get:
      description: Serves `swarm registry ls`. The response has no passwords.
      operationId: listRegistryLogins
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/RegistryLoginStatus"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the stored logins to registries
      x-right: read
      x-served-by: manager
  "/swarm/registries/{id}":
    delete:
      description: Serves `swarm registry logout`.
      operationId: removeRegistryLogin
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is the whole cluster.
        in: query
        name: stack
        required: false
        schema:
          type: string
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Remove the login to a registry
      x-right: deploy
      x-served-by: manager
  "/swarm/registries/{id}/login":
    post:
      description: Serves `swarm registry login`. It restarts no task. A login that the registry refuses is not stored. A helper, and a login without a stack, need the right `cluster`.
      operationId: storeRegistryLogin
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is the whole cluster.
        in: query
        name: stack
        required: false
        schema:
          type: string
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/RegistryLoginRequest"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UpdateResponse"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Store or replace the login to a registry
      x-right: deploy
      x-served-by: manager
  /swarm/renew-expired:
    post:
      description: Serves `swarm ca --renew-expired`. The request needs no leader. A node gets a certificate only if the cluster still lists it with the key of the expired one. A restart of the manager ends the hour.
      operationId: renewExpired
      parameters: []
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Let nodes renew their expired certificates through this manager for one hour
      x-right: cluster
      x-served-by: manager
  /swarm/restore:
    post:
      description: The host must not be in a swarm. The agent reads the whole body first, so a broken upload changes nothing. The response comes when the manager is ready. An empty parameter has its default. The body is the stream of `POST /swarm/backup`, not the encrypted file of `swarm backup`.
      operationId: restore
      parameters:
      - description: The address or interface to listen on, with an optional port. The default is `0.0.0.0:2377`.
        in: query
        name: ListenAddr
        required: false
        schema:
          type: string
      - description: The address, interface or host name that other nodes connect to, with an optional port. The default is detected.
        in: query
        name: AdvertiseAddr
        required: false
        schema:
          type: string
      - description: The address or interface for VXLAN. The default is the advertised address.
        in: query
        name: DataPathAddr
        required: false
        schema:
          type: string
      - description: The availability of this node. The default is `active`.
        in: query
        name: Availability
        required: false
        schema:
          type: string
      - description: Counts the nodes of the backup as down, without a wait for them.
        in: query
        name: HostsGone
        required: false
        schema:
          type: boolean
      requestBody:
        content:
          application/octet-stream:
            schema:
              type: string
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                type: string
          description: The id of this node.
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
        default:
          $ref: "#/components/responses/Error"
      summary: Start the cluster of a backup, with this host as its only manager
      x-right: cluster
      x-served-by: agent
  /swarm/restore/target:
    post:
      description: The host must not be in a swarm. The response comes when the manager is ready. The volumes return afterwards, as moves.
      operationId: restoreFromTarget
      parameters:
      - description: The address or interface to listen on, with an optional port. The default is `0.0.0.0:2377`.
        in: query
        name: ListenAddr
        required: false
        schema:
          type: string
      - description: The address, interface or host name that other nodes connect to, with an optional port. The default is detected.
        in: query
        name: AdvertiseAddr
        required: false
        schema:
          type: string
      - description: The address or interface for VXLAN. The default is the advertised address.
        in: query
        name: DataPathAddr
        required: false
        schema:
          type: string
      - description: The availability of this node. The default is `active`.
        in: query
        name: Availability
        required: false
        schema:
          type: string
      - description: Counts the nodes of the backup as down, without a wait for them.
        in: query
        name: HostsGone
        required: false
        schema:
          type: boolean
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/ClusterRestore"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                type: string
          description: The id of this node.
        "400":
          $ref: "#/components/responses/Error"
          description: The request is invalid, the key is wrong, or the target has no intact backup.
        "500":
          $ref: "#/components/responses/Error"
          description: The manager did not start with this backup, or the agent could not save its state.
        "502":
          $ref: "#/components/responses/Error"
          description: The target did not respond.
        "503":
          $ref: "#/components/responses/Error"
          description: This host or its dockerd is already in a swarm, or the operation was interrupted.
        default:
          $ref: "#/components/responses/Error"
      summary: Start the cluster of the newest backup in a target, with its volumes and images
      x-right: cluster
      x-served-by: agent
  /swarm/routes:
    get:
      description: Serves `swarm route ls` and `swarm route ca`. The response has no keys.
      operationId: listRoutes
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/RouteList"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the routes of the reverse proxy with their certificates and problems
      x-right: read
      x-served-by: manager
  /swarm/routes/import:
    post:
      description: Serves `swarm route import`.
      operationId: importRoutes
      parameters:
      - description: The version of the swarm from which `Proxy` derives.
        in: query
        name: version
        required: false
        schema:
          type: integer
      - description: Returns the plan and stores nothing.
        in: query
        name: dry-run
        required: false
        schema:
          type: boolean
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/RouteImport"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/RouteImportPlan"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Store settings, zones and certificates of the proxy in one write
      x-right: cluster
      x-served-by: manager
  /swarm/secret-versions:
    get:
      description: Serves `swarm secret ls`. New data goes to Docker's `POST /secrets/{id}/update`.
      operationId: listSecretVersions
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/PayloadUsage"
                type: array
          description: A secret without an entry is at version 1, and no visible service uses it.
        default:
          $ref: "#/components/responses/Error"
      summary: List the versions of secrets that services run
      x-right: read
      x-served-by: manager
  "/swarm/services/{id}/autoscale":
    get:
      description: Serves `swarm service inspect --pretty`. The leader responds.
      operationId: inspectAutoscaling
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                anyOf:
                - $ref: "#/components/schemas/AutoscaleStatus"
                - type: "null"
          description: The status, or `null` if the service is not autoscaled.
        default:
          $ref: "#/components/responses/Error"
      summary: Describe the autoscaling of a service
      x-right: read
      x-served-by: manager
  "/swarm/services/{id}/canary":
    get:
      description: Serves `swarm service inspect --pretty`. The counts of requests are about ten seconds old.
      operationId: inspectCanary
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                anyOf:
                - $ref: "#/components/schemas/CanaryStatus"
                - type: "null"
          description: The canary, or `null` if none waits for its promotion.
        default:
          $ref: "#/components/responses/Error"
      summary: Describe the canary of a service
      x-right: read
      x-served-by: manager
  "/swarm/services/{id}/diff":
    get:
      description: ""
      operationId: diffServiceRevisions
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is the revision before `to`.
        in: query
        name: from
        required: false
        schema:
          type: integer
      - description: The default is the newest revision.
        in: query
        name: to
        required: false
        schema:
          type: integer
      - description: Includes the values that may be a password, with the right `env`.
        in: query
        name: show-values
        required: false
        schema:
          type: boolean
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/ObjectChange"
                type: array
          description: The service if it differs. The count is no part of a revision.
        default:
          $ref: "#/components/responses/Error"
      summary: Compare two revisions of a service
      x-right: read
      x-served-by: manager
  "/swarm/services/{id}/history":
    get:
      description: ""
      operationId: listServiceRevisions
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/Revision"
                type: array
          description: The revisions, newest first.
        default:
          $ref: "#/components/responses/Error"
      summary: List the revisions of a service
      x-right: read
      x-served-by: manager
  "/swarm/services/{id}/plan":
    post:
      description: It takes the request of Docker's `POST /services/{id}/update`, fails as that would, and stores nothing.
      operationId: planService
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: ""
        in: query
        name: version
        required: true
        schema:
          type: integer
      - description: "`previous` plans a rollback."
        in: query
        name: rollback
        required: false
        schema:
          type: string
      - description: Includes the values that may be a password, with the right `env`.
        in: query
        name: show-values
        required: false
        schema:
          type: boolean
      requestBody:
        content:
          application/json:
            schema:
              description: Docker's `ServiceSpec`.
              type: object
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackPlan"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Show what an update of a service would change
      x-right: scale
      x-served-by: manager
  "/swarm/services/{id}/progress":
    get:
      description: Serves each command that waits for a service. The phase is `updating` while the verdict is open.
      operationId: inspectProgress
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The `Since` of the previous response. Earlier failures do not count.
        in: query
        name: since
        required: false
        schema:
          type: string
      - description: During a canary, judges its tasks in place of the replicas.
        in: query
        name: canary
        required: false
        schema:
          type: boolean
      - description: Judges only these slots, such as `1,3`, whatever their spec.
        in: query
        name: slots
        required: false
        schema:
          type: string
      - description: Judges only the task of a global service on the node with this id, whatever its spec.
        in: query
        name: node
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ServiceProgress"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Say whether the last change of a service has worked
      x-right: read
      x-served-by: manager
  "/swarm/services/{id}/promote":
    post:
      description: Serves `swarm service promote`. All canary tasks must run.
      operationId: promoteCanary
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: Fails the request if the spec has changed since this version.
        in: query
        name: version
        required: false
        schema:
          type: integer
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Start the rolling update of a service to its canary
      x-right: deploy
      x-served-by: manager
  "/swarm/services/{id}/resume":
    post:
      description: Serves `swarm service resume`. A job that its label suspends gets status 409.
      operationId: resumeJob
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Resume the schedule of a job
      x-right: scale
      x-served-by: manager
  "/swarm/services/{id}/rollback":
    post:
      description: It refuses a job. It keeps the number of replicas, unless `swarm.volume.writers` returns from `many` to `one`.
      operationId: rollBackService
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is the last other revision that succeeded, and that no rollback has left. After a rollback it is the same revision again.
        in: query
        name: to
        required: false
        schema:
          type: integer
      - description: Refuses if the spec changed after this version.
        in: query
        name: version
        required: false
        schema:
          type: integer
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UpdateResponse"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Return a service to a revision
      x-right: deploy
      x-served-by: manager
  "/swarm/services/{id}/rollback-target":
    get:
      description: A service without a target gets status 400.
      operationId: inspectRollbackTarget
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ServiceRollback"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Say what `swarm service rollback` does if it names no revision
      x-right: read
      x-served-by: manager
  "/swarm/services/{id}/run":
    post:
      description: Serves `swarm service run`. A forbidden overlap gets status 409.
      operationId: startRun
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StartedRun"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Start a run of a scheduled job now
      x-right: scale
      x-served-by: manager
  "/swarm/services/{id}/runs":
    get:
      description: Serves `swarm service runs`. A service without a schedule gets status 400.
      operationId: listRuns
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ScheduleStatus"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Describe the schedule of a job and its last runs
      x-right: read
      x-served-by: manager
  "/swarm/services/{id}/suspend":
    post:
      description: Serves `swarm service suspend`. The spec and the active runs do not change.
      operationId: suspendJob
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Suspend the schedule of a job
      x-right: scale
      x-served-by: manager
  /swarm/session:
    delete:
      description: It also ends the links and the sessions that this session has requested.
      operationId: logOutBrowser
      parameters: []
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: End the session of the request
      x-right: read
      x-served-by: manager
    get:
      description: Only the API port serves it. It needs no leader.
      operationId: inspectSession
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Session"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Describe the client and its manager
      x-right: read
      x-served-by: manager
    post:
      description: Only the API port serves it, without a credential. Later requests need the cookie, and the key in `X-Swarm-Session-Key`. A WebSocket offers the subprotocols `swarm` and `key.KEY` instead. The login, writes and WebSockets need a matching `Origin`.
      operationId: logInBrowser
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/SessionCreate"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SessionKey"
          description: The key. `Set-Cookie` has the cookie.
        default:
          $ref: "#/components/responses/Error"
      summary: Turn a link into a session
      x-right: read
      x-served-by: manager
  /swarm/sessions:
    delete:
      description: The default is the client itself. Another user needs the right to rotate that user.
      operationId: removeSessions
      parameters:
      - description: ""
        in: query
        name: user
        required: false
        schema:
          type: string
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: End all links and sessions of a user
      x-right: read
      x-served-by: manager
  /swarm/sessions/create:
    post:
      description: Managers call it for `POST /swarm/session`. The API port does not serve it.
      operationId: createSession
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/SessionCreate"
        required: true
      responses:
        "201":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/IssuedSession"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Store the session of a link
      x-right: cluster
      x-served-by: manager
  /swarm/settings/port-progress:
    get:
      description: Only managers call it. The API port does not serve it.
      operationId: readPortProgress
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema: true
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Read whether this manager has applied the settings of the API port
      x-right: cluster
      x-served-by: manager
  /swarm/settings/progress:
    get:
      description: Serves the wait of `swarm update`. It covers the proxy, the encryption and the API port.
      operationId: readSettingsProgress
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/NodeSettingsProgress"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Ask each node whether it has applied the settings of the cluster
      x-right: cluster
      x-served-by: manager
  /swarm/sso:
    get:
      description: The response has no secrets.
      operationId: listSso
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SsoListing"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the providers and the rules of single sign-on
      x-right: users
      x-served-by: manager
  /swarm/sso/faults:
    get:
      description: The leader calls it for the doctor. The API port does not serve it.
      operationId: readSsoFaults
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema: true
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Test the providers from this manager
      x-right: cluster
      x-served-by: manager
  /swarm/sso/login:
    get:
      description: Only the API port serves it, without a credential.
      operationId: listSsoChoices
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  type: string
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the providers at which people log in
      x-right: read
      x-served-by: manager
    post:
      description: Only the API port serves it, without a credential. A refusal has status 401, and names the claim that has failed.
      operationId: finishSsoLogin
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/SsoLoginRequest"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SsoLogin"
          description: Success.
        "502":
          $ref: "#/components/responses/Error"
          description: The provider is unavailable.
        default:
          $ref: "#/components/responses/Error"
      summary: Exchange a code or the token of a job for a credential
      x-right: read
      x-served-by: manager
  "/swarm/sso/providers/{id}":
    delete:
      description: Its logins end at once.
      operationId: removeSsoProvider
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Remove a provider with its rules
      x-right: cluster
      x-served-by: manager
    post:
      description: Serves `swarm sso add`. A provider that the leader cannot use gets status 502, and is not stored.
      operationId: storeSsoProvider
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/SsoProviderRequest"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SsoProviderStatus"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Add a provider, or change its settings
      x-right: cluster
      x-served-by: manager
  "/swarm/sso/providers/{id}/resume":
    post:
      description: A restore and a forced cluster suspend them.
      operationId: resumeSsoProvider
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Accept the logins of a provider again
      x-right: cluster
      x-served-by: manager
  "/swarm/sso/providers/{id}/rules":
    post:
      description: Serves `swarm sso allow`. An equal rule is renewed instead.
      operationId: createSsoRule
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: Restricts a stack even if its running services lack grants.
        in: query
        name: force
        required: false
        schema:
          type: boolean
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/SsoRuleSpec"
        required: true
      responses:
        "201":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SsoRuleCreated"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Add a rule to a provider
      x-right: users
      x-served-by: manager
  "/swarm/sso/rules/{id}":
    delete:
      description: Its logins end at once.
      operationId: removeSsoRule
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Remove a rule
      x-right: users
      x-served-by: manager
  /swarm/sso/start:
    post:
      description: Only the API port serves it, without a credential.
      operationId: startSsoLogin
      parameters: []
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/SsoTarget"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SsoAuthorization"
          description: Success.
        "502":
          $ref: "#/components/responses/Error"
          description: The provider is unavailable.
        default:
          $ref: "#/components/responses/Error"
      summary: Start the login of a person
      x-right: read
      x-served-by: manager
  /swarm/sso/verified-logins:
    post:
      description: Managers call it for `POST /swarm/sso/login`. The API port does not serve it.
      operationId: storeSsoLogin
      parameters: []
      requestBody:
        content:
          application/json:
            schema: true
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/SsoLogin"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Store a verified login
      x-right: cluster
      x-served-by: manager
  /swarm/stacks:
    get:
      description: Serves `swarm stack ls`.
      operationId: listStacks
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/StackStatus"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the stacks that have a service or a policy
      x-right: read
      x-served-by: manager
  "/swarm/stacks/{id}":
    delete:
      description: Serves `swarm stack reset`. It fails while a deployer names the stack.
      operationId: resetStack
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Remove the grants, the quota and the restriction of a stack
      x-right: cluster
      x-served-by: manager
    get:
      description: Serves `swarm stack inspect`.
      operationId: inspectStack
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackStatus"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Show the use, the grants and the quota of a stack
      x-right: read
      x-served-by: manager
  "/swarm/stacks/{id}/check":
    post:
      description: Serves `swarm stack check`. It stores nothing.
      operationId: checkStack
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackCheck"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/Violation"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List what admission would refuse in the objects of a stack file
      x-right: read
      x-served-by: manager
  "/swarm/stacks/{id}/convert":
    post:
      description: The manager reads only the files and variables of the request, and stores nothing. A bind mount needs an absolute source. A secret or config of the stack whose file or variable is missing gets a warning and no data.
      operationId: convertStack
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/ConvertRequest"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ConvertResponse"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Convert a stack file to the objects of a stack
      x-right: deploy
      x-served-by: manager
  "/swarm/stacks/{id}/deploy":
    post:
      description: ""
      operationId: deployStack
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/DeployRequest"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/DeployStarted"
          description: The leader has stored the deployment with its first steps, and continues it.
        default:
          $ref: "#/components/responses/Error"
      summary: Deploy a stack
      x-right: deploy
      x-served-by: manager
  "/swarm/stacks/{id}/deployment":
    get:
      description: ""
      operationId: inspectDeployment
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is the newest. The ten before it list no services.
        in: query
        name: number
        required: false
        schema:
          type: integer
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/Deployment"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Show the progress or the verdict of a deployment
      x-right: read
      x-served-by: manager
  "/swarm/stacks/{id}/diff":
    get:
      description: ""
      operationId: diffStackRevisions
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is the revision before `to`.
        in: query
        name: from
        required: false
        schema:
          type: integer
      - description: The default is the newest revision.
        in: query
        name: to
        required: false
        schema:
          type: integer
      - description: Includes the values that may be a password, with the right `env`.
        in: query
        name: show-values
        required: false
        schema:
          type: boolean
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/ObjectChange"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Compare two revisions of a stack
      x-right: read
      x-served-by: manager
  "/swarm/stacks/{id}/history":
    get:
      description: ""
      operationId: listStackRevisions
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/Revision"
                type: array
          description: The revisions, newest first.
        default:
          $ref: "#/components/responses/Error"
      summary: List the revisions of a stack
      x-right: read
      x-served-by: manager
  "/swarm/stacks/{id}/host-access":
    get:
      description: Tells `swarm stack deploy` which keys of a Compose file it converts. The stack need not exist.
      operationId: inspectStackHostAccess
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackHostAccess"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the host options that the client may use in a stack
      x-right: read
      x-served-by: manager
  "/swarm/stacks/{id}/plan":
    post:
      description: Serves `swarm stack plan`. It stores nothing. It needs the right to deploy, because it tells whether the data of a secret differs. The client pins each image first, with `GET /distribution/{name}/json`.
      operationId: planStack
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: Includes the values that may be a password.
        in: query
        name: show-values
        required: false
        schema:
          type: boolean
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/DeployRequest"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackPlan"
          description: The plan, also if the manager would refuse the deployment.
        default:
          $ref: "#/components/responses/Error"
      summary: Show what a deployment would change
      x-right: deploy
      x-served-by: manager
  "/swarm/stacks/{id}/remove":
    post:
      description: ""
      operationId: removeStack
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/ObjectChange"
                type: array
          description: The removed objects. Grants and quota stay.
        default:
          $ref: "#/components/responses/Error"
      summary: Remove the objects and the history of a stack in one write
      x-right: deploy
      x-served-by: manager
  "/swarm/stacks/{id}/rollback":
    post:
      description: ""
      operationId: rollBackStack
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is the last good revision before the current state that no rollback has left. After a rollback it is the same revision again.
        in: query
        name: to
        required: false
        schema:
          type: integer
      - description: Returns the plan and stores nothing.
        in: query
        name: dry-run
        required: false
        schema:
          type: boolean
      - description: That plan includes the values that may be a password.
        in: query
        name: show-values
        required: false
        schema:
          type: boolean
      - description: The `Base` of that plan.
        in: query
        name: base
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                anyOf:
                - $ref: "#/components/schemas/DeployStarted"
                - $ref: "#/components/schemas/StackPlan"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Return a stack to a revision
      x-right: deploy
      x-served-by: manager
  "/swarm/stacks/{id}/source":
    get:
      description: ""
      operationId: readStackSource
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StackSource"
          description: The file before interpolation.
        default:
          $ref: "#/components/responses/Error"
      summary: Read the newest stack file that a deployment has sent
      x-right: deploy
      x-served-by: manager
  "/swarm/stacks/{id}/update":
    post:
      description: Serves `swarm stack grant`, `revoke` and `quota`. The stack need not exist.
      operationId: updateStack
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/StackPolicyUpdate"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UpdateResponse"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Change the grants or the quota of a stack
      x-right: cluster
      x-served-by: manager
  "/swarm/summaries/{id}":
    get:
      description: The schema `Summaries` lists the summaries with their filters, sort keys and fields. They may change with the UI in any release. A summary shows and counts only the stacks of the client.
      operationId: readSummary
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is `0`.
        in: query
        name: offset
        required: false
        schema:
          type: integer
      - description: The default is `50`. The maximum is 200.
        in: query
        name: limit
        required: false
        schema:
          type: integer
      - description: A part of a name, or a prefix of an id.
        in: query
        name: search
        required: false
        schema:
          type: string
      - description: "`KEY`, or `-KEY` for the descending order."
        in: query
        name: sort
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema: true
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Read a counted, sorted and paged summary for the web UI
      x-right: read
      x-served-by: manager
  /swarm/users:
    get:
      description: An admin of named stacks sees only the users whose rights its own include.
      operationId: listUsers
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/User"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List users
      x-right: users
      x-served-by: manager
  /swarm/users/create:
    post:
      description: The named stacks of a deployer or an admin become restricted.
      operationId: createUser
      parameters:
      - description: Restricts a stack even if its running services lack grants.
        in: query
        name: force
        required: false
        schema:
          type: boolean
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/UserCreate"
        required: true
      responses:
        "201":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/IssuedCredential"
          description: The credential. No later response shows it.
        default:
          $ref: "#/components/responses/Error"
      summary: Create a user with its first credential
      x-right: users
      x-served-by: manager
  "/swarm/users/{id}":
    delete:
      description: Ends its open streams, and the credentials that it has issued. Its stacks stay restricted.
      operationId: removeUser
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Remove a user
      x-right: users
      x-served-by: manager
    get:
      description: Serves `swarm user inspect`.
      operationId: inspectUser
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/User"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Inspect a user
      x-right: users
      x-served-by: manager
  "/swarm/users/{id}/resume":
    post:
      description: A restore and a forced cluster suspend them.
      operationId: resumeUser
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Accept the credentials of a user again
      x-right: cluster
      x-served-by: manager
  "/swarm/users/{id}/rotate":
    post:
      description: Without `Keep`, it revokes the earlier credentials and ends their streams.
      operationId: rotateUser
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/CredentialRequest"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/IssuedCredential"
          description: The credential. No later response shows it.
        default:
          $ref: "#/components/responses/Error"
      summary: Issue a new credential
      x-right: users
      x-served-by: manager
  "/swarm/users/{id}/update":
    post:
      description: A change ends its open streams. Its credentials stay within the rights of their issuers.
      operationId: updateUser
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The current version of the user.
        in: query
        name: version
        required: true
        schema:
          type: integer
      - description: Restricts a stack even if its running services lack grants.
        in: query
        name: force
        required: false
        schema:
          type: boolean
      requestBody:
        content:
          application/json:
            schema:
              $ref: "#/components/schemas/Rights"
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/UpdateResponse"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Replace the rights of a user
      x-right: users
      x-served-by: manager
  /swarm/volume-imports:
    post:
      description: Only managers call it. The API port does not serve it.
      operationId: recordVolumeImport
      parameters:
      - description: The name.
        in: query
        name: volume
        required: true
        schema:
          type: string
      - description: The id.
        in: query
        name: node
        required: true
        schema:
          type: string
      responses:
        "200":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Record the node of an imported volume
      x-right: cluster
      x-served-by: manager
  /swarm/volume-moves:
    get:
      description: Serves `swarm volume move`. A restore counts as a move. Other users than the admins of the cluster get only the restores of their stacks.
      operationId: listVolumeMoves
      parameters: []
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/VolumeMoveStatus"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the running moves of volumes, and the last ended ones
      x-right: read
      x-served-by: manager
  /swarm/volume-restore-plan:
    get:
      description: Serves `swarm volume restore --all`, which starts them.
      operationId: planNodeRestore
      parameters:
      - description: The host name or the id of the node, which may be removed.
        in: query
        name: from
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/NodeRestorePlan"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List the restores that bring back all data of a lost node
      x-right: cluster
      x-served-by: manager
  /swarm/volume-uses:
    get:
      description: Serves `swarm node drain` and `swarm service inspect --pretty`.
      operationId: listVolumeUses
      parameters:
      - description: Selects the volumes on this node.
        in: query
        name: node
        required: false
        schema:
          type: string
      - description: Selects the slots of this service.
        in: query
        name: service
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                items:
                  $ref: "#/components/schemas/VolumeUse"
                type: array
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: List on which nodes the slots have their local volumes
      x-right: read
      x-served-by: manager
  /swarm/volumes:
    get:
      description: Asks the nodes. Without filters it adds the recorded volumes that no node has listed. A user of named stacks gets their volumes.
      operationId: listClusterVolumes
      parameters:
      - description: As for `GET /volumes`.
        in: query
        name: filters
        required: false
        schema:
          type: string
      - description: Measures for five seconds at most, and only for an admin of the cluster.
        in: query
        name: size
        required: false
        schema:
          type: boolean
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/VolumeListing"
          description: One item for each volume and node, and a warning for each node without a list.
        default:
          $ref: "#/components/responses/Error"
      summary: List the volumes of all nodes
      x-right: read
      x-served-by: manager
  "/swarm/volumes/{id}":
    delete:
      description: Also removes the stopped containers of tasks that hold the volume.
      operationId: removeVolumeCopy
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: A hostname or an id.
        in: query
        name: node
        required: true
        schema:
          type: string
      - description: Accepts a missing volume.
        in: query
        name: force
        required: false
        schema:
          type: boolean
      responses:
        "204":
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Remove a volume from one node and from the records
      x-right: cluster
      x-served-by: manager
  "/swarm/volumes/{id}/adopt":
    post:
      description: Serves `swarm volume adopt`.
      operationId: adoptVolume
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The node that has the data.
        in: query
        name: node
        required: false
        schema:
          type: string
      - description: The node of the copy, if several nodes have the volume.
        in: query
        name: from
        required: false
        schema:
          type: string
      - description: Binds only this slot, such as `db.2`, and ignores `from`.
        in: query
        name: slot
        required: false
        schema:
          type: string
      - description: Accepts a copy that is older than the current data.
        in: query
        name: force
        required: false
        schema:
          type: boolean
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/VolumeWarnings"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Declare which node has the data of a volume
      x-right: cluster
      x-served-by: manager
  "/swarm/volumes/{id}/cancel-move":
    post:
      description: Serves `swarm volume move --cancel`. A deployer may cancel only a restore.
      operationId: cancelVolumeMove
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/VolumeMoveStatus"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Cancel the move of a volume
      x-right: deploy
      x-served-by: manager
  "/swarm/volumes/{id}/export":
    post:
      description: A failure breaks the response before the end of the archive. The header `Swarm-Volume-In-Use` says whether a container runs with the volume.
      operationId: exportVolume
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is the only node with the volume.
        in: query
        name: node
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/x-tar:
              schema:
                type: string
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Read a volume as a tar archive
      x-right: cluster
      x-served-by: manager
  "/swarm/volumes/{id}/forget":
    post:
      description: Serves `swarm volume forget`.
      operationId: forgetVolume
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The node of the copy, if several nodes have the volume.
        in: query
        name: node
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/VolumeWarnings"
          description: The slots of that copy start on an empty volume.
        default:
          $ref: "#/components/responses/Error"
      summary: Give up the data of a volume on one node
      x-right: cluster
      x-served-by: manager
  "/swarm/volumes/{id}/import":
    post:
      description: The volume gets all files or none. The cluster records its node.
      operationId: importVolume
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The default is the only node with the volume or else this manager.
        in: query
        name: node
        required: false
        schema:
          type: string
      - description: A JSON object.
        in: query
        name: labels
        required: false
        schema:
          type: string
      requestBody:
        content:
          application/x-tar:
            schema:
              type: string
        required: true
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/ImportedVolume"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Fill a new or empty volume from a tar archive
      x-right: cluster
      x-served-by: manager
  "/swarm/volumes/{id}/move":
    post:
      description: Serves `swarm volume move`.
      operationId: moveVolume
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The target. Without it the scheduler chooses.
        in: query
        name: to
        required: false
        schema:
          type: string
      - description: The node of the copy, if several nodes have the volume.
        in: query
        name: from
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StartedVolumeMove"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Start to move a volume and its tasks to another node
      x-right: cluster
      x-served-by: manager
  "/swarm/volumes/{id}/restore":
    post:
      description: Serves `swarm volume restore`.
      operationId: restoreVolume
      parameters:
      - in: path
        name: id
        required: true
        schema:
          type: string
      - description: The target. The default is the node of the volume, or else the choice of the scheduler.
        in: query
        name: node
        required: false
        schema:
          type: string
      - description: The node whose backups count, if several nodes have some.
        in: query
        name: from
        required: false
        schema:
          type: string
      - description: Takes the newest backup until this time, in RFC 3339.
        in: query
        name: at
        required: false
        schema:
          type: string
      - description: Names a new volume that gets the files. No task stops.
        in: query
        name: as
        required: false
        schema:
          type: string
      responses:
        "200":
          content:
            application/json:
              schema:
                $ref: "#/components/schemas/StartedVolumeMove"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Start to restore a volume from a backup
      x-right: deploy
      x-served-by: manager
  /swarm/watch:
    get:
      description: Only the API port serves it. The messages are `WatchRequest` and `WatchMessage`. Changes arrive once a second, or later if they exceed 16 KB/s or are costly to compute. An invalid request closes the socket with code 1008. The socket also closes when the rights of the client change, when the manager loses the quorum, and when the client does not read for 30 s.
      operationId: watchSummaries
      parameters: []
      responses:
        "101":
          content:
            application/json:
              schema:
                anyOf:
                - $ref: "#/components/schemas/WatchRequest"
                - $ref: "#/components/schemas/WatchMessage"
          description: Success.
        default:
          $ref: "#/components/responses/Error"
      summary: Follow up to 12 summaries on a WebSocket
      x-right: read
      x-served-by: manager
components:
  responses:
    Error:
      content:
        application/json:
          schema:
            properties:
              message:
                type: string
            required:
            - message
            type: object
      description: The request has failed.
  schemas:
    Alert:
      description: A problem that has lasted.
      properties:
        Advice:
          type: string
        Cause:
          type: string
        Check:
          type: string
        EndedAt:
          description: "`null` while the problem lasts."
          format: date-time
          type:
          - string
          - "null"
        Key:
          description: The key of the problem in the doctor, the web UI and the metrics.
          type: string
        Path:
          description: The page of the object in the web UI, such as `/ui/services/shop_web`.
          type: string
        Severity:
          enum:
          - ok
          - warning
          - error
          type: string
        Since:
          format: date-time
          type: string
        Title:
          type: string
      required:
      - Key
      - Check
      - Severity
      - Since
      - EndedAt
      - Title
      - Cause
      - Advice
      - Path
      type: object
    AlertChannel:
      description: A receiver of alerts.
      properties:
        After:
          description: The nanoseconds that a problem or its end must last. For a heartbeat it is the period.
          format: int64
          type: integer
        Host:
          description: The only part of the URL that a response shows.
          type: string
        ID:
          type: string
        Kind:
          enum:
          - webhook
          - slack
          - discord
          - telegram
          - ntfy
          - mail
          - heartbeat
          type: string
        Name:
          type: string
        Stacks:
          description: Empty for the whole cluster.
          items:
            type: string
          type: array
          uniqueItems: true
      required:
      - ID
      - Name
      - Kind
      - Host
      - Stacks
      - After
      type: object
    AlertChannelCreate:
      description: The body of `POST /swarm/alerts/{id}`.
      properties:
        After:
          description: In nanoseconds, from one second to one hour. The default is one minute.
          format: int64
          type:
          - integer
          - "null"
        Heartbeat:
          description: Whether the leader calls the URL regularly and sends it no alerts.
          type: boolean
        Stacks:
          description: Empty for the whole cluster.
          items:
            type: string
          type: array
          uniqueItems: true
        URL:
          description: "`docs/guides/alerts.md` lists the forms."
          type: string
      type: object
    AlertStatus:
      description: The response of `GET /swarm/alerts`.
      properties:
        Alerts:
          description: The last hundred. Those that last come first, and then the newest.
          items:
            $ref: "#/components/schemas/Alert"
          type: array
        Channels:
          items:
            $ref: "#/components/schemas/ChannelStatus"
          type: array
        Silences:
          description: Omits those that have ended.
          items:
            $ref: "#/components/schemas/Silence"
          type: array
      required:
      - Channels
      - Silences
      - Alerts
      type: object
    AuditRecord:
      description: One write, exec, copy or login. It has no data of a secret or a config, and no value of an environment variable.
      properties:
        Action:
          description: For example `service.update`, `task.exec` or `login`.
          type: string
        Address:
          description: The client's IP address, its uid on a local socket, or its task.
          type: string
        Detail:
          description: What changed, or why the request was refused.
          type: string
        Group:
          description: The clients with which the user shares its space in the log, such as `admins` or `users:shop`. Empty if it is unknown.
          type: string
        Object:
          description: The name of the object.
          type: string
        Sequence:
          description: Increases by one with each record of the cluster. Zero until the record is stored.
          minimum: 0
          type: integer
        Stack:
          description: Empty if the object belongs to no stack.
          type: string
        Time:
          format: date-time
          type: string
        User:
          description: A user, `service:NAME` for a service account, `(local)` for the sockets of an agent, `(local-ui)` for their login links, or `(unknown)`.
          type: string
        Verdict:
          enum:
          - allowed
          - denied
          type: string
      required:
      - Time
      - User
      - Address
      - Action
      - Object
      - Stack
      - Verdict
      - Detail
      type: object
    AutoscaleStatus:
      description: The response of `GET /swarm/services/{id}/autoscale`.
      properties:
        Decisions:
          description: Oldest first.
          items:
            $ref: "#/components/schemas/ScalingDecision"
          type: array
        Max:
          minimum: 0
          type: integer
        Message:
          type: string
        Metrics:
          description: Per replica, in cores, bytes, or requests per second.
          items:
            $ref: "#/components/schemas/MetricFigures"
          type: array
        Min:
          minimum: 0
          type: integer
        Obstacle:
          enum:
          - max
          - quota
          - capacity
          - no-metric
          - null
          type:
          - string
          - "null"
        Paused:
          type: boolean
        Replicas:
          minimum: 0
          type: integer
      required:
      - Min
      - Max
      - Replicas
      - Paused
      - Metrics
      - Obstacle
      - Message
      - Decisions
      type: object
    BackupEnableRequest:
      description: An absent setting keeps its stored value, or else gets its default.
      properties:
        Force:
          description: Accepts a target that lacks the recorded backups. The cluster then forgets them.
          type: boolean
        Keep:
          type:
          - string
          - "null"
        Key:
          $ref: "#/components/schemas/BackupKey"
        MinAge:
          description: No snapshot expires before this age, in nanoseconds.
          minimum: 0
          type:
          - integer
          - "null"
        Schedule:
          description: A cron expression.
          type:
          - string
          - "null"
        TakeOver:
          description: Takes the target from another swarm, whose backups then stop.
          type: boolean
        Target:
          $ref: "#/components/schemas/BackupTarget"
        Timezone:
          type:
          - string
          - "null"
      required:
      - Target
      - Key
      type: object
    BackupEnableResponse:
      properties:
        DeletedData:
          anyOf:
          - $ref: "#/components/schemas/Finding"
          - type: "null"
          description: A warning if deleted backups still take space in the bucket, and a note if the leader cannot tell. Null otherwise, and for a client of named stacks.
        Keep:
          type: string
        MinAge:
          description: No snapshot expires before this age, in nanoseconds.
          minimum: 0
          type: integer
        NextRunAt:
          description: Null while backups are disabled or another swarm owns the target, and in a rehearsal.
          format: date-time
          type:
          - string
          - "null"
        Owner:
          description: Null while backups are disabled, and in a rehearsal.
          enum:
          - pending
          - this swarm
          - other swarm
          - null
          type:
          - string
          - "null"
        RestoredFrom:
          anyOf:
          - $ref: "#/components/schemas/RestoredState"
          - type: "null"
          description: Null unless `swarm restore URL` has started the swarm.
        RunID:
          description: The backup that the request has started. Null if the request has changed only the settings of backups that are complete.
          type:
          - string
          - "null"
        Schedule:
          type: string
        Timezone:
          type: string
        URL:
          description: Empty for a client of named stacks.
          type: string
        UnprovenManagers:
          description: Names each manager that could not be asked to test the target, with the cause.
          items:
            type: string
          type: array
      required:
      - URL
      - Schedule
      - Timezone
      - Keep
      - MinAge
      - NextRunAt
      - Owner
      - RestoredFrom
      - DeletedData
      - RunID
      - UnprovenManagers
      type: object
    BackupHeader:
      description: The origin of a backup, and the number of its objects by kind.
      properties:
        ClusterID:
          type: string
        Configs:
          minimum: 0
          type: integer
        CreatedAt:
          format: date-time
          type: string
        Format:
          description: The layout of the stream. This release writes 1.
          minimum: 0
          type: integer
        Index:
          description: The backup contains the Raft log up to this index.
          minimum: 0
          type: integer
        Networks:
          minimum: 0
          type: integer
        Nodes:
          minimum: 0
          type: integer
        Secrets:
          minimum: 0
          type: integer
        Services:
          minimum: 0
          type: integer
        Tasks:
          minimum: 0
          type: integer
        Version:
          description: The version of the manager that wrote the backup.
          type: string
      required:
      - Format
      - Version
      - CreatedAt
      - ClusterID
      - Index
      - Nodes
      - Services
      - Tasks
      - Networks
      - Secrets
      - Configs
      type: object
    BackupKey:
      description: The line in a key file. It is also the password of each restic repository.
      type: string
    BackupListing:
      properties:
        Settings:
          anyOf:
          - $ref: "#/components/schemas/BackupSettingsStatus"
          - type: "null"
          description: Null if backups were never enabled.
        Sources:
          items:
            $ref: "#/components/schemas/BackupSourceStatus"
          type: array
      required:
      - Settings
      - Sources
      type: object
    BackupOmission:
      description: Something that a service needs, that does not come back, and that no label excludes.
      properties:
        Message:
          description: Names the mount or the image, and the remedy.
          type: string
        Service:
          type: string
        Stack:
          description: Empty for a service outside stacks.
          type: string
      required:
      - Service
      - Stack
      - Message
      type: object
    BackupPage:
      properties:
        Rows:
          items:
            $ref: "#/components/schemas/BackupSourceStatus"
          type: array
        Settings:
          anyOf:
          - $ref: "#/components/schemas/BackupSettingsStatus"
          - type: "null"
          description: Null if backups were never enabled.
        Total:
          description: The number of matching rows on all pages.
          minimum: 0
          type: integer
      required:
      - Total
      - Rows
      - Settings
      type: object
    BackupRunStatus:
      properties:
        EndedAt:
          format: date-time
          type:
          - string
          - "null"
        ID:
          type: string
        IsVerification:
          type: boolean
        Omissions:
          description: After the end of a backup, what a restore would lack. Covers all services that the client sees, also those without data in this run.
          items:
            $ref: "#/components/schemas/BackupOmission"
          type: array
        StartedAt:
          format: date-time
          type: string
        Steps:
          items:
            $ref: "#/components/schemas/BackupStepStatus"
          type: array
        Warnings:
          description: After the end, the problems of the sources whose step has succeeded.
          items:
            type: string
          type: array
      required:
      - ID
      - IsVerification
      - StartedAt
      - EndedAt
      - Steps
      - Warnings
      - Omissions
      type: object
    BackupSelection:
      description: An empty field selects everything that the client sees.
      properties:
        Names:
          items:
            type: string
          type: array
          uniqueItems: true
        Node:
          description: The host name or the id of the node that has the data, or had it last.
          type:
          - string
          - "null"
        Stack:
          type: string
      type: object
    BackupSettingsStatus:
      properties:
        DeletedData:
          anyOf:
          - $ref: "#/components/schemas/Finding"
          - type: "null"
          description: A warning if deleted backups still take space in the bucket, and a note if the leader cannot tell. Null otherwise, and for a client of named stacks.
        Keep:
          type: string
        MinAge:
          description: No snapshot expires before this age, in nanoseconds.
          minimum: 0
          type: integer
        NextRunAt:
          description: Null while backups are disabled or another swarm owns the target, and in a rehearsal.
          format: date-time
          type:
          - string
          - "null"
        Owner:
          description: Null while backups are disabled, and in a rehearsal.
          enum:
          - pending
          - this swarm
          - other swarm
          - null
          type:
          - string
          - "null"
        RestoredFrom:
          anyOf:
          - $ref: "#/components/schemas/RestoredState"
          - type: "null"
          description: Null unless `swarm restore URL` has started the swarm.
        Schedule:
          type: string
        Timezone:
          type: string
        URL:
          description: Empty for a client of named stacks.
          type: string
      required:
      - URL
      - Schedule
      - Timezone
      - Keep
      - MinAge
      - NextRunAt
      - Owner
      - RestoredFrom
      - DeletedData
      type: object
    BackupShare:
      description: What the backups of a stack take in the target.
      properties:
        LimitBytes:
          description: The quota, or the default of a restricted stack. Null without a limit.
          minimum: 0
          type:
          - integer
          - "null"
        UsedBytes:
          description: Includes retired data, and what failed backups have left.
          minimum: 0
          type: integer
      required:
      - UsedBytes
      - LimitBytes
      type: object
    BackupSnapshotStatus:
      properties:
        AddedBytes:
          description: The growth of the repository.
          minimum: 0
          type: integer
        Bytes:
          minimum: 0
          type: integer
        Files:
          minimum: 0
          type: integer
        ID:
          description: restic's id.
          type: string
        Time:
          format: date-time
          type: string
      required:
      - ID
      - Time
      - Files
      - Bytes
      - AddedBytes
      type: object
    BackupSourceStatus:
      properties:
        Condition:
          enum:
          - failed
          - verification failed
          - overdue
          - shrunk
          - prune failed
          - not covered
          - pending
          - running
          - ok
          - retired
          type: string
        ID:
          description: Null for data without a repository.
          type:
          - string
          - "null"
        IsMissing:
          description: Whether the row is not covered, and so makes the backups incomplete.
          type: boolean
        Kind:
          enum:
          - state
          - images
          - volume
          - bind
          type: string
        Name:
          description: "`state`, `images`, the name of a volume or of an image, or the path of a bind."
          type: string
        Node:
          description: A host name. Empty for the state and the images.
          type: string
        NodeID:
          type:
          - string
          - "null"
        Reason:
          description: Explains the condition. May be empty.
          type: string
        Repository:
          description: The argument of `restic -r`. Empty for a client of named stacks.
          type: string
        SnapshotCount:
          minimum: 0
          type: integer
        Snapshots:
          description: Newest first. Only the newest, unless the request names the source.
          items:
            $ref: "#/components/schemas/BackupSnapshotStatus"
          type: array
        Stack:
          type: string
        VerifiedAt:
          description: The end of the last verification, if it has passed.
          format: date-time
          type:
          - string
          - "null"
      required:
      - ID
      - Kind
      - Name
      - Node
      - NodeID
      - Stack
      - Condition
      - Reason
      - IsMissing
      - Repository
      - SnapshotCount
      - Snapshots
      - VerifiedAt
      type: object
    BackupStepStatus:
      description: The part of a run that concerns one source.
      properties:
        AddedBytes:
          description: After a success, what the newest snapshot has added to the repository.
          minimum: 0
          type: integer
        DoneBytes:
          minimum: 0
          type: integer
        Error:
          type: string
        Kind:
          enum:
          - state
          - images
          - volume
          - bind
          type: string
        Name:
          description: "`state`, `images`, the name of a volume or of an image, or the path of a bind."
          type: string
        Node:
          description: A host name. Empty for the state and the images.
          type: string
        NodeID:
          type:
          - string
          - "null"
        Stack:
          type: string
        State:
          enum:
          - waiting
          - running
          - succeeded
          - failed
          type: string
        TotalBytes:
          description: Zero while it is unknown. After a success, the size of the newest snapshot.
          minimum: 0
          type: integer
      required:
      - Kind
      - Name
      - Node
      - NodeID
      - Stack
      - State
      - Error
      - DoneBytes
      - TotalBytes
      - AddedBytes
      type: object
    BackupTarget:
      description: A bucket or a directory for backups. An empty field has the default of the AWS tools.
      properties:
        AccessKeyID:
          description: Without it, the leader uses the role of its EC2 instance.
          type: string
        CABundle:
          description: Additional root certificates for the endpoint, as PEM.
          type: string
        Endpoint:
          description: The URL of an S3 service other than Amazon's.
          type: string
        Region:
          type: string
        SecretAccessKey:
          type: string
        SessionToken:
          type: string
        URL:
          description: "`s3://BUCKET[/PREFIX]` or `file:///DIRECTORY`."
          type: string
      type: object
    BuildEvent:
      description: A complete response ends with `Built` or `Error`.
      oneOf:
      - additionalProperties: false
        description: Whole lines of the builder's output. An empty text keeps the connection open.
        properties:
          Log:
            type: string
        required:
        - Log
        type: object
      - additionalProperties: false
        properties:
          Warning:
            type: string
        required:
        - Warning
        type: object
      - additionalProperties: false
        properties:
          Error:
            type: string
        required:
        - Error
        type: object
      - additionalProperties: false
        properties:
          Built:
            $ref: "#/components/schemas/BuiltImage"
        required:
        - Built
        type: object
    BuildLogin:
      description: The credentials for the registry of a base image.
      properties:
        Secret:
          contentEncoding: base64
          type: string
        Username:
          description: Empty if the secret is an identity token.
          type: string
      type: object
    BuildRequest:
      description: An empty text selects the engine's default.
      properties:
        Args:
          additionalProperties:
            type: string
          type: object
        CacheFrom:
          items:
            type: string
          type: array
        Dockerfile:
          description: A path in the archive.
          type: string
        ExtraHosts:
          description: Each is `NAME:IP`.
          items:
            type: string
          type: array
        Labels:
          additionalProperties:
            type: string
          type: object
        Logins:
          additionalProperties:
            $ref: "#/components/schemas/BuildLogin"
          description: By the domain in the name of an image.
          type: object
        Network:
          type: string
        NoCache:
          type: boolean
        Platform:
          type: string
        Pull:
          type: boolean
        Secrets:
          additionalProperties:
            contentEncoding: base64
            type: string
          description: By the id in `RUN --mount=type=secret`.
          type: object
        Target:
          type: string
      type: object
    BuiltImage:
      properties:
        Digest:
          description: The digest of the config, by which the nodes fetch the image from each other.
          type: string
        Platform:
          $ref: "#/components/schemas/Platform"
      required:
      - Digest
      - Platform
      type: object
    CanaryGroup:
      description: The old or the new tasks of a service with a canary.
      properties:
        Desired:
          description: The desired number of tasks.
          minimum: 0
          type: integer
        FailedRequests:
          description: The failed connections and the responses with a status from 500 to 599.
          minimum: 0
          type: integer
        Image:
          description: The image of these tasks.
          type: string
        Requests:
          description: The requests that the proxies have reported during the canary.
          minimum: 0
          type: integer
        Running:
          minimum: 0
          type: integer
      required:
      - Image
      - Running
      - Desired
      - Requests
      - FailedRequests
      type: object
    CanaryStatus:
      description: A canary that waits for its promotion.
      properties:
        Canary:
          $ref: "#/components/schemas/CanaryGroup"
        IsAutomatic:
          description: Whether the leader promotes the canary without a client.
          type: boolean
        Message:
          description: Says what the canary waits for.
          type: string
        PromotesAt:
          description: The earliest time of an automatic promotion.
          format: date-time
          type:
          - string
          - "null"
        SharePercent:
          description: The share of the proxy's requests that the canary tasks get. `null` without a route.
          maximum: 255
          minimum: 0
          type:
          - integer
          - "null"
        Stable:
          $ref: "#/components/schemas/CanaryGroup"
        Tasks:
          description: The canary tasks, including those that have ended.
          items:
            type: string
          type: array
      required:
      - Stable
      - Canary
      - SharePercent
      - PromotesAt
      - Tasks
      - IsAutomatic
      - Message
      type: object
    Capacity:
      properties:
        Reserved:
          minimum: 0
          type: integer
        Total:
          minimum: 0
          type: integer
        Used:
          description: By the whole host, including processes outside of tasks.
          minimum: 0
          type:
          - integer
          - "null"
      required:
      - Total
      - Reserved
      - Used
      type: object
    CertificateStatus:
      description: The certificate that the proxies serve for one name.
      properties:
        ExpiresAt:
          format: date-time
          type: string
        Name:
          type: string
        Secret:
          description: The name of the secret, if that is the source.
          type: string
        Source:
          enum:
          - secret
          - acme
          - cluster-ca
          type: string
      required:
      - Name
      - Source
      - Secret
      - ExpiresAt
      type: object
    ChannelFailure:
      description: The deliveries to a channel have failed since its last success.
      properties:
        Error:
          type: string
        Since:
          format: date-time
          type: string
      required:
      - Since
      - Error
      type: object
    ChannelStatus:
      properties:
        Channel:
          $ref: "#/components/schemas/AlertChannel"
        Failure:
          anyOf:
          - $ref: "#/components/schemas/ChannelFailure"
          - type: "null"
      required:
      - Channel
      - Failure
      type: object
    ClaimCondition:
      description: Holds if the claim has this value, or is a list with it.
      properties:
        Claim:
          type: string
        Value:
          type: string
      required:
      - Claim
      - Value
      type: object
    ClusterMap:
      properties:
        Letters:
          description: "One letter per matching node of all pages: `x` down, `f` a task failed, `c` tasks change, `d` drained or paused, `o` settled."
          type: string
        Names:
          description: The names of these nodes.
          items:
            type: string
          type: array
        Rows:
          items:
            $ref: "#/components/schemas/MapNode"
          type: array
        Total:
          description: The number of matching rows on all pages.
          minimum: 0
          type: integer
        Unplaced:
          $ref: "#/components/schemas/MapTasks"
          description: The tasks without a node.
      required:
      - Total
      - Rows
      - Letters
      - Names
      - Unplaced
      type: object
    ClusterRestore:
      additionalProperties: false
      description: Starts the cluster of a backup in a target, with its volumes and images.
      properties:
        At:
          description: Selects the newest state until this time, in place of the newest of all.
          format: date-time
          type:
          - string
          - "null"
        Key:
          $ref: "#/components/schemas/BackupKey"
        Rehearsal:
          description: Makes the cluster a rehearsal that runs only these stacks. The list may be empty.
          items:
            type: string
          type:
          - array
          - "null"
          uniqueItems: true
        Target:
          $ref: "#/components/schemas/BackupTarget"
          description: It replaces the target that the backup has stored.
      required:
      - Target
      - Key
      type: object
    ComposeProject:
      description: Lets the manager decide what the binds and the volumes of a file with Compose's meaning become.
      properties:
        DetectedPortLabels:
          additionalProperties:
            items:
              type: string
            type: array
            uniqueItems: true
          description: The labels for the port of a route that the file lacks, by the name of a service. The spec has them if `ports` or `expose` name a port.
          type: object
        Folder:
          description: An absolute path of the client, or empty.
          type: string
        FolderInode:
          minimum: 0
          type: integer
        Hostname:
          description: The folder is on the node that has this host name and this inode.
          type: string
        ImageLookups:
          additionalProperties:
            $ref: "#/components/schemas/ImageLookup"
          description: By the image in the file. A tag without an entry was not looked up.
          type: object
        Name:
          description: The prefix that `docker compose up` gives to the volumes.
          type: string
        Pull:
          description: The flag `--pull`.
          type: boolean
        PullPolicies:
          additionalProperties:
            $ref: "#/components/schemas/PullPolicy"
          description: By the name of a service.
          type: object
        RelativeBinds:
          additionalProperties:
            $ref: "#/components/schemas/RelativeBind"
          description: By the source in the specs.
          type: object
        VolumeKeys:
          description: The keys of the volumes that are not external and have no `name`.
          items:
            type: string
          type: array
          uniqueItems: true
        WithoutRestart:
          description: The services for which the file has no restart policy.
          items:
            type: string
          type: array
          uniqueItems: true
      required:
      - Name
      - Folder
      - Hostname
      - FolderInode
      - VolumeKeys
      - WithoutRestart
      - RelativeBinds
      - Pull
      - PullPolicies
      - ImageLookups
      - DetectedPortLabels
      type: object
    ConvertRequest:
      description: A stack file, and everything that it may read.
      properties:
        Files:
          additionalProperties:
            contentEncoding: base64
            type: string
          description: The contents of other files, by their path relative to the stack file.
          type: object
        Text:
          type: string
        Variables:
          additionalProperties:
            type: string
          type: object
      type: object
    ConvertResponse:
      properties:
        Diagnostics:
          items:
            $ref: "#/components/schemas/Diagnostic"
          type: array
        Source:
          anyOf:
          - $ref: "#/components/schemas/StackSource"
          - type: "null"
          description: The `DeployRequest::source`. `null` if the text holds the value of a secret.
        Stack:
          anyOf:
          - $ref: "#/components/schemas/StackSpec"
          - type: "null"
          description: "`null` if a diagnostic is an error."
      required:
      - Stack
      - Source
      - Diagnostics
      type: object
    Credential:
      description: Describes a credential without revealing it.
      properties:
        CreatedAt:
          format: date-time
          type: string
        ExpiresAt:
          format: date-time
          type: string
        ID:
          type: string
        Kind:
          enum:
          - certificate
          - token
          type: string
        Origin:
          $ref: "#/components/schemas/CredentialOrigin"
        Suspended:
          description: Set by a restore or a forced cluster, whose state may lack a revocation.
          type: boolean
      required:
      - ID
      - Kind
      - CreatedAt
      - ExpiresAt
      type: object
    CredentialOrigin:
      description: The other users who may have a copy of a credential.
      properties:
        Complete:
          description: False if the chain starts at a credential whose issuer is unknown.
          type: boolean
        Issuers:
          description: The issuer, and the issuers of its credential. The credential has only the rights that all of them have now.
          items:
            $ref: "#/components/schemas/Issuer"
          type: array
      required:
      - Issuers
      - Complete
      type: object
    CredentialRequest:
      description: The body of `POST /swarm/users/{id}/rotate`.
      properties:
        Expiry:
          description: The validity in nanoseconds. Zero stands for 90 days.
          format: int64
          type: integer
        Keep:
          description: Whether the earlier credentials of the user stay valid.
          type: boolean
        Kind:
          enum:
          - certificate
          - token
          type: string
      type: object
    DefaultLimits:
      description: The limits of a task whose service sets none. `null` stands for the built-in default.
      properties:
        MemoryBytes:
          minimum: 0
          type:
          - integer
          - "null"
        NanoCPUs:
          minimum: 0
          type:
          - integer
          - "null"
        Pids:
          minimum: 0
          type:
          - integer
          - "null"
      required:
      - NanoCPUs
      - MemoryBytes
      - Pids
      type: object
    Dependency:
      description: An entry of `depends_on`.
      properties:
        Condition:
          enum:
          - service_started
          - service_healthy
          - service_completed_successfully
          type: string
        Optional:
          description: "Whether the deployment continues after a failure of that service, as with `required: false`."
          type: boolean
        Service:
          description: The full name of a service of the same stack.
          type: string
      required:
      - Service
      - Condition
      - Optional
      type: object
    DeployRequest:
      description: The body of a plan and of a deployment.
      properties:
        Base:
          description: The `StackPlan::base`(super::StackPlan::base) of a plan. The manager refuses the deployment if the stack has changed since.
          type:
          - string
          - "null"
        FileNote:
          description: What the client has said about its reading of the files. The stack keeps it, so that the next command need not repeat it.
          type: string
        Prune:
          description: Whether the services that `stack` lacks are removed.
          type: boolean
        RegistryAuth:
          additionalProperties:
            type: string
          description: A value of `X-Registry-Auth` by the name of a service.
          type: object
        Rollback:
          enum:
          - service
          - stack
          type: string
        Source:
          anyOf:
          - $ref: "#/components/schemas/StackSource"
          - type: "null"
          description: The stack file for the editor of the web UI.
        Stack:
          $ref: "#/components/schemas/StackSpec"
        TimeoutSeconds:
          description: The deployment fails after this many seconds without progress. Zero selects the default.
          minimum: 0
          type: integer
      type: object
    DeployStarted:
      description: The response to an accepted deployment or rollback of a stack.
      properties:
        Changes:
          items:
            $ref: "#/components/schemas/ObjectChange"
          type: array
        Notes:
          description: What becomes true with this deployment. It needs no action.
          items:
            type: string
          type: array
        Number:
          description: The `Deployment::number`.
          minimum: 0
          type: integer
        Restores:
          description: The revision to which a rollback returns.
          minimum: 0
          type:
          - integer
          - "null"
        Warnings:
          items:
            type: string
          type: array
      required:
      - Number
      - Changes
      - Notes
      - Warnings
      type: object
    Deployment:
      properties:
        Message:
          description: Explains a failure, or what the whole deployment waits for.
          type: string
        Number:
          description: Rises with each deployment, also with one that makes no revision.
          minimum: 0
          type: integer
        Outcome:
          enum:
          - deploying
          - rolling back
          - succeeded
          - failed
          - rolled back
          - superseded
          type: string
        Revision:
          minimum: 0
          type: integer
        Services:
          items:
            $ref: "#/components/schemas/ServiceProgress"
          type: array
      required:
      - Number
      - Revision
      - Outcome
      - Message
      - Services
      type: object
    DeviceStatus:
      description: An entry of `GET /swarm/nodes/{id}/devices`.
      properties:
        Missing:
          description: Whether the device has vanished from the node since the task got it.
          type: boolean
        Names:
          items:
            type: string
          type: array
        Task:
          description: The full name of the task that holds the device. Empty if it is free.
          type: string
      required:
      - Names
      - Task
      - Missing
      type: object
    DiagnosedEntries:
      description: The entries of one kind.
      properties:
        Actual:
          minimum: 0
          type: integer
        Desired:
          minimum: 0
          type: integer
        Missing:
          description: The first few desired entries that are absent or different.
          items:
            type: string
          type: array
        Unexpected:
          description: The first few observed entries that are undesired or different.
          items:
            type: string
          type: array
      required:
      - Desired
      - Actual
      - Missing
      - Unexpected
      type: object
    Diagnostic:
      description: An error or a warning about a stack file.
      properties:
        IsError:
          type: boolean
        Line:
          description: Counts from 1.
          minimum: 0
          type:
          - integer
          - "null"
        Message:
          type: string
      required:
      - Message
      - IsError
      - Line
      type: object
    Disk:
      description: The file system of an engine, in bytes.
      properties:
        Total:
          minimum: 0
          type: integer
        Used:
          minimum: 0
          type: integer
      required:
      - Total
      - Used
      type: object
    DnsVariables:
      additionalProperties:
        type: string
      description: The credentials of a provider, by the names of Traefik's environment variables. No response has them.
      type: object
    DnsZoneSpec:
      properties:
        Domains:
          description: Names and wildcards that get a certificate without a route. One outside of the zone needs a CNAME into it at `_acme-challenge`.
          items:
            type: string
          type: array
          uniqueItems: true
        Provider:
          enum:
          - alidns
          - arvancloud
          - autodns
          - azuredns
          - baiducloud
          - bluecatv2
          - bunny
          - cloudflare
          - cloudns
          - constellix
          - cpanel
          - ddnss
          - desec
          - digitalocean
          - dnsimple
          - dnsmadeeasy
          - domeneshop
          - dreamhost
          - duckdns
          - dynu
          - easydns
          - edgedns
          - exoscale
          - freemyip
          - gandiv5
          - gcloud
          - gcore
          - glesys
          - godaddy
          - hetzner
          - hostingde
          - hostinger
          - huaweicloud
          - hurricane
          - ibmcloud
          - infoblox
          - infomaniak
          - inwx
          - ionos
          - ipv64
          - joker
          - lightsail
          - linode
          - luadns
          - mythicbeasts
          - namecheap
          - namedotcom
          - namesilo
          - netcup
          - netlify
          - nifcloud
          - ns1
          - oraclecloud
          - ovh
          - pdns
          - plesk
          - porkbun
          - rfc2136
          - route53
          - safedns
          - scaleway
          - selectelv2
          - simply
          - spaceship
          - tencentcloud
          - transip
          - ultradns
          - vercel
          - volcengine
          - vultr
          - websupport
          - yandexcloud
          - zoneee
          type: string
        Resolvers:
          description: The servers that look up CNAMEs and the zone's name servers, as `IP:PORT`. Empty uses those of the leader's host.
          items:
            type: string
          type: array
        Variables:
          $ref: "#/components/schemas/DnsVariables"
      type: object
    DnsZoneStatus:
      properties:
        Domains:
          items:
            type: string
          type: array
          uniqueItems: true
        Name:
          type: string
        Problems:
          description: The problems of the certificates of `Domains`, and the records that the leader could not remove.
          items:
            $ref: "#/components/schemas/Finding"
          type: array
        Provider:
          enum:
          - alidns
          - arvancloud
          - autodns
          - azuredns
          - baiducloud
          - bluecatv2
          - bunny
          - cloudflare
          - cloudns
          - constellix
          - cpanel
          - ddnss
          - desec
          - digitalocean
          - dnsimple
          - dnsmadeeasy
          - domeneshop
          - dreamhost
          - duckdns
          - dynu
          - easydns
          - edgedns
          - exoscale
          - freemyip
          - gandiv5
          - gcloud
          - gcore
          - glesys
          - godaddy
          - hetzner
          - hostingde
          - hostinger
          - huaweicloud
          - hurricane
          - ibmcloud
          - infoblox
          - infomaniak
          - inwx
          - ionos
          - ipv64
          - joker
          - lightsail
          - linode
          - luadns
          - mythicbeasts
          - namecheap
          - namedotcom
          - namesilo
          - netcup
          - netlify
          - nifcloud
          - ns1
          - oraclecloud
          - ovh
          - pdns
          - plesk
          - porkbun
          - rfc2136
          - route53
          - safedns
          - scaleway
          - selectelv2
          - simply
          - spaceship
          - tencentcloud
          - transip
          - ultradns
          - vercel
          - volcengine
          - vultr
          - websupport
          - yandexcloud
          - zoneee
          type: string
        Resolvers:
          items:
            type: string
          type: array
      required:
      - Name
      - Provider
      - Domains
      - Resolvers
      - Problems
      type: object
    DrainMove:
      properties:
        Detail:
          description: The likely new node, or why the task waits.
          type: string
        Outcome:
          description: A task of a global service stops. A task that fits on no other node waits. A task stays only in a reboot.
          enum:
          - moves
          - stops
          - waits
          - stays
          type: string
        Task:
          type: string
      required:
      - Task
      - Outcome
      - Detail
      type: object
    DrainPreview:
      properties:
        ImmovableData:
          description: The binds and the volumes of plugins that slots have on the node. No move copies them.
          items:
            type: string
          type: array
          uniqueItems: true
        MovedSlots:
          additionalProperties:
            items:
              minimum: 0
              type: integer
            type: array
            uniqueItems: true
          description: The slots that the current drain or the move of a volume has taken from the node, by the name of their service.
          type: object
        QuorumRefusal:
          description: Why a service cannot spare its member on the node. Empty if all can.
          type: string
        Rows:
          items:
            $ref: "#/components/schemas/DrainMove"
          type: array
        StayingTasks:
          description: The tasks of all pages that keep their containers through a reboot.
          items:
            type: string
          type: array
        StopsPrimary:
          description: Whether the node has the primary of a service.
          type: boolean
        Total:
          description: The number of matching rows on all pages.
          minimum: 0
          type: integer
        Warnings:
          description: Covers the tasks of all pages.
          items:
            $ref: "#/components/schemas/DrainWarning"
          type: array
      required:
      - Total
      - Rows
      - Warnings
      - ImmovableData
      - MovedSlots
      - QuorumRefusal
      - StopsPrimary
      type: object
    DrainWarning:
      description: Something that a drain leaves on its node or deletes.
      properties:
        Kind:
          $ref: "#/components/schemas/DrainWarningKind"
        Name:
          description: The name of a volume, or the path of a bind. Empty for the other kinds.
          type: string
        Tasks:
          description: The rows of the preview that it concerns.
          items:
            type: string
          type: array
        Text:
          description: Every client shows this sentence.
          type: string
      required:
      - Kind
      - Name
      - Tasks
      - Text
      type: object
    DrainWarningKind:
      enum:
      - volume
      - bind
      - anonymous-volume
      - containers
      - task
      type: string
    EventRow:
      properties:
        Action:
          type: string
        Detail:
          description: For example "replicas 2 → 3". May be empty.
          type: string
        Object:
          $ref: "#/components/schemas/Reference"
        Time:
          format: date-time
          type: string
      required:
      - Time
      - Object
      - Action
      - Detail
      type: object
    FieldChange:
      properties:
        New:
          description: "`null` if the field is removed."
          type:
          - string
          - "null"
        Old:
          description: A string as it is, or any other value as JSON. `null` if the field is added.
          type:
          - string
          - "null"
        Path:
          description: The keys that lead to the field, joined by dots.
          type: string
      required:
      - Path
      - Old
      - New
      type: object
    Finding:
      description: The result of one check.
      properties:
        Advice:
          description: The action that the operator should take. A check that has passed has one only if it is a note.
          type: string
        Check:
          description: A stable name for scripts. `docs/reference/doctor.md` lists the names.
          type: string
        Hostname:
          description: Empty for the whole cluster.
          type: string
        Key:
          description: The key of the problem in the web UI and in the metrics. Only the leader sets it, like the start of the problem.
          type: string
        ManagerAddr:
          description: The address that a failed check `manager-path` could not reach.
          type: string
        Message:
          description: What the check observed.
          type: string
        NodeID:
          description: "`null` for the whole cluster, and for a host outside a swarm."
          type:
          - string
          - "null"
        Severity:
          description: With `warning` the cluster works, but a failure is near or a feature is unavailable.
          enum:
          - ok
          - warning
          - error
          type: string
        Since:
          format: date-time
          type:
          - string
          - "null"
      required:
      - Severity
      - NodeID
      - Hostname
      - Check
      - Message
      - Advice
      type: object
    GlobalVolumeUse:
      description: A global service whose task on one node mounts the data, itself or in a sidecar.
      properties:
        NodeID:
          type: string
        Service:
          type: string
      required:
      - Service
      - NodeID
      type: object
    Grant:
      description: One exception from admission.
      properties:
        Kind:
          description: A flag of `swarm stack grant`.
          enum:
          - network
          - secret
          - config
          - volume
          - bind
          - host
          - forwardauth
          - middleware
          - port
          - host-port
          - registry
          - image
          - capability
          - sysctl
          - log-driver
          - dns
          - generic-resource
          - label
          - api
          - field
          - host-option
          - global
          - managers
          - host-access
          type: string
        Value:
          description: Empty for a kind without a value.
          type: string
      required:
      - Kind
      type: object
    Health:
      description: From the worst to the best.
      oneOf:
      - enum:
        - down
        - degraded
        - updating
        - starting
        - healthy
        - suspended
        - complete
        - stopped
        type: string
      - const: scheduled
        description: A job that waits for its next run.
        type: string
    ImageLookup:
      description: What a tag names now.
      properties:
        Nodes:
          anyOf:
          - $ref: "#/components/schemas/NodeImage"
          - type: "null"
          description: The response of `/distribution?nodes-only=1`.
        Registry:
          anyOf:
          - $ref: "#/components/schemas/RegistryImage"
          - type: "null"
          description: The response of `/distribution`. Null after a failure.
      required:
      - Registry
      - Nodes
      type: object
    ImportedVolume:
      properties:
        Node:
          description: The host name.
          type: string
        Warnings:
          items:
            type: string
          type: array
      required:
      - Node
      - Warnings
      type: object
    IssuedCredential:
      description: A new credential. The API shows it once, and stores only its digest.
      properties:
        Addresses:
          description: The `host:port` of each way to the API port, the preferred one first.
          items:
            type: string
          type: array
        CACertificate:
          description: The root that verifies the API port, PEM.
          type: string
        Certificate:
          description: PEM. Empty for a token.
          type: string
        ExpiresAt:
          format: date-time
          type: string
        Key:
          description: PEM. Empty for a token.
          type: string
        Token:
          description: "The value for `Authorization: Bearer`. Empty for a certificate."
          type: string
        User:
          $ref: "#/components/schemas/User"
        Warnings:
          items:
            type: string
          type: array
      required:
      - User
      - ExpiresAt
      - Addresses
      - CACertificate
      - Certificate
      - Key
      - Token
      - Warnings
      type: object
    IssuedSession:
      description: A request needs both secrets.
      properties:
        Cookie:
          type: string
        ExpiresAt:
          format: date-time
          type: string
        Key:
          type: string
      required:
      - Key
      - Cookie
      - ExpiresAt
      type: object
    Issuer:
      properties:
        ID:
          type: string
        Name:
          type: string
      required:
      - ID
      - Name
      type: object
    Kind:
      enum:
      - stack
      - service
      - node
      - route
      - network
      - secret
      - config
      - volume
      - user
      - task
      - alert
      - backup
      type: string
    LineStream:
      oneOf:
      - enum:
        - stdout
        - stderr
        type: string
      - const: system
        description: A notice of the manager.
        type: string
    LogLine:
      description: The names come from the state, so neither a container nor its node can write the line of another task. Only a removed task has the name that its node has kept. A notice has empty names.
      properties:
        Node:
          type: string
        Stream:
          $ref: "#/components/schemas/LineStream"
          description: "`system` is a notice of the manager, for example about a node that does not respond."
        Task:
          type: string
        TaskID:
          type: string
        Text:
          type: string
        Time:
          description: RFC 3339 with nine decimals.
          format: date-time
          type: string
      required:
      - Time
      - TaskID
      - Task
      - Node
      - Stream
      - Text
      type: object
    LoginLink:
      description: Logs one browser in. The API shows it once, and stores only its digest.
      properties:
        ExpiresAt:
          format: date-time
          type: string
        Fingerprint:
          description: The SHA-256 of the certificate of the API port, in hexadecimal.
          type: string
        URLs:
          description: The same code at each address, the preferred one first.
          items:
            type: string
          type: array
        User:
          description: The name of the session in the audit log.
          type: string
        UsesProxy:
          description: Whether the first URL leads to the proxy, which has its own certificates.
          type: boolean
      required:
      - URLs
      - ExpiresAt
      - User
      - UsesProxy
      - Fingerprint
      type: object
    LoginLinkRequest:
      description: The body of `POST /swarm/login-links`.
      properties:
        User:
          description: Empty for the client itself.
          type: string
      type: object
    ManagerCounts:
      properties:
        Reachable:
          minimum: 0
          type: integer
        Total:
          minimum: 0
          type: integer
      required:
      - Total
      - Reachable
      type: object
    ManagerLink:
      properties:
        Name:
          type: string
        URL:
          type: string
      required:
      - Name
      - URL
      type: object
    MapNode:
      properties:
        Address:
          description: Empty for a client that sees only some stacks, whose capacities are `null`.
          type: string
        Availability:
          enum:
          - active
          - pause
          - drain
          type: string
        CPU:
          anyOf:
          - $ref: "#/components/schemas/Capacity"
          - type: "null"
        ID:
          type: string
        Memory:
          anyOf:
          - $ref: "#/components/schemas/Capacity"
          - type: "null"
        More:
          description: The number of further tasks.
          minimum: 0
          type: integer
        Name:
          type: string
        Role:
          $ref: "#/components/schemas/NodeRole"
        Running:
          minimum: 0
          type: integer
        State:
          $ref: "#/components/schemas/NodeCondition"
          description: "`unreachable` is a ready node whose manager does not respond."
        Tasks:
          additionalProperties:
            maxItems: 4
            minItems: 4
            prefixItems:
            - type: string
            - type: string
            - $ref: "#/components/schemas/Phase"
            - type: boolean
            type: array
          description: The name, the service, the phase, and whether the task is outdated.
          type: object
      required:
      - ID
      - Name
      - Role
      - State
      - Availability
      - Address
      - Running
      - CPU
      - Memory
      - Tasks
      - More
      type: object
    MapTasks:
      properties:
        More:
          description: The number of further tasks.
          minimum: 0
          type: integer
        Tasks:
          additionalProperties:
            maxItems: 4
            minItems: 4
            prefixItems:
            - type: string
            - type: string
            - $ref: "#/components/schemas/Phase"
            - type: boolean
            type: array
          description: The name, the service, the phase, and whether the task is outdated.
          type: object
      required:
      - Tasks
      - More
      type: object
    MetricFigures:
      description: Both amounts are per replica, in the unit of the metric.
      properties:
        Metric:
          enum:
          - cpu
          - memory
          - requests
          type: string
        Target:
          format: double
          type: number
        Usage:
          format: double
          type:
          - number
          - "null"
      required:
      - Metric
      - Usage
      - Target
      type: object
    MissingData:
      properties:
        Message:
          description: A sentence with the name, the cause and the remedy.
          type: string
        Name:
          description: The name of a volume, or the path of a bind.
          type: string
        State:
          enum:
          - restoring
          - awaits former node
          - awaits new node
          - unused
          - dispensable
          - blocked
          type: string
      required:
      - Name
      - State
      - Message
      type: object
    MountRow:
      properties:
        ReadOnly:
          type: boolean
        Source:
          type: string
        Target:
          type: string
        Type:
          enum:
          - bind
          - volume
          - tmpfs
          - npipe
          - cluster
          - image
          type: string
      required:
      - Type
      - Source
      - Target
      - ReadOnly
      type: object
    NetworkDiagnosis:
      description: One network on one node.
      properties:
        Entries:
          additionalProperties:
            $ref: "#/components/schemas/DiagnosedEntries"
          description: The entries by kind, such as `routes`.
          type: object
        Error:
          description: The reason why the entries could not be read. Empty on success.
          type: string
        ID:
          type:
          - string
          - "null"
        Name:
          type: string
      required:
      - ID
      - Name
      - Error
      - Entries
      type: object
    NodeCondition:
      description: From the worst to the best.
      enum:
      - down
      - unreachable
      - disconnected
      - unknown
      - ready
      type: string
    NodeCounts:
      properties:
        Ready:
          minimum: 0
          type: integer
        Total:
          minimum: 0
          type: integer
      required:
      - Total
      - Ready
      type: object
    NodeDetail:
      properties:
        Address:
          description: Empty for a client that sees only some stacks, whose capacities are `null`.
          type: string
        Availability:
          enum:
          - active
          - pause
          - drain
          type: string
        CPU:
          anyOf:
          - $ref: "#/components/schemas/Capacity"
          - type: "null"
        CreatedAt:
          format: date-time
          type: string
        Devices:
          description: "`Task` is empty for a free device."
          items:
            $ref: "#/components/schemas/DeviceStatus"
          type: array
        Disk:
          anyOf:
          - $ref: "#/components/schemas/Disk"
          - type: "null"
          description: The file system of the engine.
        EngineVersion:
          type: string
        ID:
          type: string
        Labels:
          additionalProperties:
            type: string
          type: object
        Memory:
          anyOf:
          - $ref: "#/components/schemas/Capacity"
          - type: "null"
        Name:
          type: string
        Platform:
          type: string
        Role:
          $ref: "#/components/schemas/NodeRole"
        Running:
          minimum: 0
          type: integer
        State:
          $ref: "#/components/schemas/NodeCondition"
          description: "`unreachable` is a ready node whose manager does not respond."
      required:
      - ID
      - Name
      - Role
      - State
      - Availability
      - Address
      - Running
      - CPU
      - Memory
      - Labels
      - Platform
      - EngineVersion
      - CreatedAt
      - Disk
      - Devices
      type: object
    NodeDiagnosis:
      description: The kernel and DNS state of a node, as its agent observed it before any repair.
      properties:
        Error:
          description: The reason why the node gave no diagnosis. Empty if it responded.
          type: string
        Findings:
          description: Only for `swarm doctor`.
          items:
            $ref: "#/components/schemas/Finding"
          type: array
        Hostname:
          type: string
        Networks:
          description: The networks that the node needs.
          items:
            $ref: "#/components/schemas/NetworkDiagnosis"
          type: array
        NodeID:
          type:
          - string
          - "null"
        PortHandovers:
          additionalProperties:
            enum:
            - standby
            - override
            type: string
          description: The handovers that the node has applied, by the name of the service.
          type: object
        Problems:
          description: Messages for the operator about features or resources that the node lacks.
          items:
            type: string
          type: array
        Repaired:
          description: The number of externally changed entries that the agent has repaired since it started.
          minimum: 0
          type: integer
      required:
      - NodeID
      - Hostname
      - Error
      - Problems
      - Repaired
      - Networks
      type: object
    NodeImage:
      description: The image that has a name on the nodes whose tags count.
      properties:
        Digest:
          description: Null for a build under the name of a registry, which no digest can pin.
          type:
          - string
          - "null"
        ExposedPorts:
          description: The lowest TCP ports of its `EXPOSE`.
          items:
            maximum: 65535
            minimum: 0
            type: integer
          type: array
          uniqueItems: true
        IsBuilt:
          description: False if the image was pulled or pushed. The digest is then that of the registry.
          type: boolean
        OriginError:
          description: Why it is unknown whether the image was built or pulled. It then replaces no deployed image.
          type:
          - string
          - "null"
        Platform:
          $ref: "#/components/schemas/Platform"
        TaggedAt:
          description: The time of the build, or the later time of its tag.
          format: date-time
          type: string
      required:
      - Digest
      - Platform
      - IsBuilt
      - TaggedAt
      - ExposedPorts
      type: object
    NodeRestorePlan:
      description: How the data of a lost node returns.
      properties:
        Obstacles:
          description: One sentence for each volume that needs a decision of the operator.
          items:
            type: string
          type: array
        Omissions:
          description: One sentence for each saved volume that no task misses.
          items:
            type: string
          type: array
        Restores:
          description: The restores to start. No two of them have a volume in common.
          items:
            $ref: "#/components/schemas/PlannedRestore"
          type: array
        Running:
          description: The restores that an earlier request has started, and that have not ended.
          items:
            $ref: "#/components/schemas/StartedVolumeMove"
          type: array
      required:
      - Restores
      - Running
      - Obstacles
      - Omissions
      type: object
    NodeRole:
      enum:
      - leader
      - manager
      - worker
      type: string
    NodeRow:
      properties:
        Address:
          description: Empty for a client that sees only some stacks, whose capacities are `null`.
          type: string
        Availability:
          enum:
          - active
          - pause
          - drain
          type: string
        CPU:
          anyOf:
          - $ref: "#/components/schemas/Capacity"
          - type: "null"
        ID:
          type: string
        Memory:
          anyOf:
          - $ref: "#/components/schemas/Capacity"
          - type: "null"
        Name:
          type: string
        Role:
          $ref: "#/components/schemas/NodeRole"
        Running:
          minimum: 0
          type: integer
        State:
          $ref: "#/components/schemas/NodeCondition"
          description: "`unreachable` is a ready node whose manager does not respond."
      required:
      - ID
      - Name
      - Role
      - State
      - Availability
      - Address
      - Running
      - CPU
      - Memory
      type: object
    NodeSettingsProgress:
      description: The settings of one node.
      properties:
        API:
          anyOf:
          - $ref: "#/components/schemas/SettingStatus"
          - type: "null"
          description: Whether the port for users is open or closed as the settings say. Only managers have it.
        Encryption:
          $ref: "#/components/schemas/SettingStatus"
          description: Whether the networks use WireGuard, or VXLAN alone, as the settings say.
        Name:
          description: The host name, or the start of the id if the node has never connected.
          type: string
        NodeID:
          type: string
        Proxy:
          $ref: "#/components/schemas/SettingStatus"
          description: Whether the proxy serves with the stored settings, or has stopped if none should run.
      required:
      - NodeID
      - Name
      - Proxy
      - Encryption
      type: object
    ObjectChange:
      properties:
        Action:
          enum:
          - create
          - update
          - remove
          type: string
        Effect:
          description: Says what happens to the tasks and why, such as "replaces 3 tasks, because the image changes". May be empty.
          type: string
        Fields:
          description: "`Old` is null for an added field, and `New` for a removed one."
          items:
            $ref: "#/components/schemas/FieldChange"
          type: array
        ID:
          description: Empty for an object that does not exist yet.
          type: string
        Kind:
          enum:
          - network
          - secret
          - config
          - service
          type: string
        Name:
          type: string
      required:
      - Kind
      - Name
      - ID
      - Action
      - Fields
      - Effect
      type: object
    ObjectRow:
      properties:
        CreatedAt:
          format: date-time
          type: string
        Driver:
          type: string
        Flags:
          items:
            type: string
          type: array
        ID:
          type: string
        Name:
          type: string
        Stack:
          type: string
        Subnets:
          items:
            type: string
          type: array
        UsedBy:
          properties:
            Rows:
              items:
                type: string
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        Versions:
          anyOf:
          - $ref: "#/components/schemas/PayloadUsage"
          - type: "null"
      required:
      - ID
      - Name
      - Stack
      - CreatedAt
      - UsedBy
      type: object
    Overview:
      properties:
        CPU:
          anyOf:
          - $ref: "#/components/schemas/Capacity"
          - type: "null"
        Managers:
          anyOf:
          - $ref: "#/components/schemas/ManagerCounts"
          - type: "null"
          description: "`null` for a client that sees only some stacks, like `CPU` and `Memory`."
        Memory:
          anyOf:
          - $ref: "#/components/schemas/Capacity"
          - type: "null"
        Nodes:
          $ref: "#/components/schemas/NodeCounts"
        Services:
          $ref: "#/components/schemas/ServiceCounts"
        Tasks:
          $ref: "#/components/schemas/TaskCounts"
        Updates:
          description: The first ten services whose update or rollback is running.
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/ServiceRow"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
      required:
      - Nodes
      - Managers
      - Services
      - Tasks
      - CPU
      - Memory
      - Updates
      type: object
    PayloadUsage:
      description: The versions of a secret or config that services run.
      properties:
        Current:
          description: The version that a new service gets.
          minimum: 0
          type: integer
        ID:
          type: string
        Services:
          additionalProperties:
            items:
              minimum: 0
              type: integer
            type: array
          description: The versions by the name of a service, in ascending order. A service has several during an update.
          type: object
      required:
      - ID
      - Current
      - Services
      type: object
    Phase:
      description: From the worst to the best.
      enum:
      - failed
      - lost
      - unhealthy
      - waiting
      - starting
      - stopping
      - running
      - complete
      - stopped
      type: string
    PlannedRestore:
      properties:
        From:
          description: The node whose backups count.
          type: string
        Volume:
          description: The volume or the bind that the request names.
          type: string
        Volumes:
          description: All data that returns with this request.
          items:
            type: string
          type: array
      required:
      - Volume
      - From
      - Volumes
      type: object
    Platform:
      description: An operating system and architecture, as the engine names them.
      properties:
        Architecture:
          description: Such as `x86_64`; empty matches all.
          type: string
        OS:
          description: Such as `linux`; empty matches all.
          type: string
      type: object
    Problem:
      properties:
        Advice:
          description: May be empty. Backticks enclose a command.
          type: string
        Cause:
          type: string
        Check:
          description: The name of the check in `swarm doctor`.
          type: string
        Command:
          description: The one command that repairs the problem. A word in capitals stands for a value that the operator chooses. If the repair is work on a host or in a program, the command shows the cause or the result.
          type: string
        HealthOutput:
          description: What a failed health check printed. It is as private as a log, so it must not leave the cluster with the cause.
          type: string
        Key:
          description: "Stays the same while the texts and the severity change: the check, and the id of the object."
          type: string
        Object:
          anyOf:
          - $ref: "#/components/schemas/Reference"
          - type: "null"
          description: "`null` for the whole cluster."
        Repair:
          anyOf:
          - $ref: "#/components/schemas/Repair"
          - type: "null"
          description: The action of the web UI that equals the command. `null` if the web UI has none, or if the client may not take it.
        Severity:
          enum:
          - ok
          - warning
          - error
          type: string
        Since:
          description: The start, as far as the state records it, which it does for every alert. Otherwise the time at which this manager first listed the problem.
          format: date-time
          type: string
        TaskID:
          description: The task whose log explains the problem.
          type:
          - string
          - "null"
        Title:
          description: For example "shop_web runs 1 of 3 tasks".
          type: string
      required:
      - Key
      - Check
      - Severity
      - Since
      - Title
      - Cause
      - HealthOutput
      - Advice
      - Object
      - TaskID
      - Command
      - Repair
      type: object
    ProjectFile:
      properties:
        Data:
          description: Null for an empty folder.
          type:
          - string
          - "null"
        Gid:
          minimum: 0
          type: integer
        Mode:
          minimum: 0
          type: integer
        Path:
          description: Relative to the source of the bind. Empty for the source itself.
          type: string
        Uid:
          minimum: 0
          type: integer
      required:
      - Path
      - Data
      - Mode
      - Uid
      - Gid
      type: object
    PullPolicy:
      description: The `pull_policy` of a service.
      oneOf:
      - enum:
        - Always
        - Never
        type: string
      - const: Missing
        description: The registry decides only while the stack and the managers lack the image.
        type: string
      - const: Build
        description: Each deployment of the command line builds the image.
        type: string
      - additionalProperties: false
        description: The registry decides once the service has had its image for this many seconds.
        properties:
          RefreshAfter:
            minimum: 0
            type: integer
        required:
        - RefreshAfter
        type: object
    QueryResult:
      oneOf:
      - additionalProperties: false
        properties:
          Value: true
        required:
        - Value
        type: object
      - additionalProperties: false
        description: RFC 6902.
        properties:
          Patch: true
        required:
        - Patch
        type: object
      - additionalProperties: false
        properties:
          Error:
            properties:
              Message:
                type: string
              Status:
                maximum: 65535
                minimum: 0
                type: integer
            required:
            - Status
            - Message
            type: object
        required:
        - Error
        type: object
    Rebalance:
      description: The response of the endpoints under `/swarm/rebalance`.
      properties:
        Moves:
          items:
            $ref: "#/components/schemas/TaskMove"
          type: array
        Skipped:
          description: Only a plan lists them.
          items:
            $ref: "#/components/schemas/SkippedService"
          type: array
        Truncated:
          description: Whether the plan reached its limit, so that another rebalance may move more.
          type: boolean
      required:
      - Moves
      - Skipped
      - Truncated
      type: object
    RecoveryStatus:
      properties:
        AwaitedManagers:
          description: The swarm saves no backups until these former managers are removed.
          items:
            type: string
          type: array
        MissingData:
          description: One item for each former node of a volume or a bind.
          items:
            $ref: "#/components/schemas/MissingData"
          type: array
      required:
      - AwaitedManagers
      - MissingData
      type: object
    Reference:
      properties:
        ID:
          description: The name, for a kind without ids.
          type: string
        Kind:
          $ref: "#/components/schemas/Kind"
        Name:
          type: string
      required:
      - Kind
      - ID
      - Name
      type: object
    RegistryImage:
      properties:
        Digest:
          type: string
        Platforms:
          items:
            $ref: "#/components/schemas/Platform"
          type: array
      required:
      - Digest
      - Platforms
      type: object
    RegistryLoginRequest:
      description: Has either a user with a password, or a helper.
      properties:
        Helper:
          description: The managers run the program `docker-credential-HELPER`.
          type: string
        Password:
          type: string
        Username:
          type: string
      type: object
    RegistryLoginStatus:
      description: A stored login without its password.
      properties:
        Error:
          description: The reason if the leader's last check has found that the login does not work.
          type: string
        Helper:
          type: string
        Registry:
          type: string
        Stack:
          description: Empty for the whole cluster.
          type: string
        UpdatedAt:
          format: date-time
          type: string
        Username:
          type: string
      required:
      - Registry
      - Stack
      - Username
      - Helper
      - UpdatedAt
      - Error
      type: object
    RelativeBind:
      properties:
        Files:
          description: Empty for a missing or empty folder.
          items:
            $ref: "#/components/schemas/ProjectFile"
          type: array
        Obstacle:
          description: Why the client could not send the files.
          type:
          - string
          - "null"
        Path:
          description: Leads from the project's folder to the source, such as `./data`.
          type: string
      required:
      - Path
      - Files
      - Obstacle
      type: object
    Repair:
      properties:
        Action:
          $ref: "#/components/schemas/RepairAction"
        Name:
          description: The name of the object that the action changes.
          type: string
        Node:
          anyOf:
          - $ref: "#/components/schemas/Reference"
          - type: "null"
          description: The node that the action changes, or that has the data.
        Revision:
          description: The target of a rollback.
          minimum: 0
          type:
          - integer
          - "null"
        Target:
          anyOf:
          - $ref: "#/components/schemas/Reference"
          - type: "null"
          description: The node to which a volume moves.
      required:
      - Action
      - Name
      - Revision
      type: object
    RepairAction:
      enum:
      - roll-back-stack
      - edit-stack
      - roll-back-service
      - restart-service
      - run-job
      - remove-service
      - scale-service
      - change-image
      - change-placement
      - update-secret
      - activate-node
      - demote-node
      - remove-node
      - restore-node
      - restore-volume
      - move-volume
      - cancel-move
      - forget-volume
      - run-backup
      - verify-backup
      - accept-backup-size
      - resume-user
      type: string
    RestoredState:
      description: The state from which `swarm restore URL` has started a swarm.
      properties:
        NewestAt:
          description: The time of the newest state that the target had then, of any swarm.
          format: date-time
          type: string
        SavedAt:
          format: date-time
          type: string
      required:
      - SavedAt
      - NewestAt
      type: object
    Revision:
      description: An entry in the history of a stack or a service.
      properties:
        CreatedAt:
          format: date-time
          type: string
        CreatedBy:
          description: The client, as the audit log names it. Empty if the managers made the revision.
          type: string
        Description:
          description: Summarizes the change, such as "rollback to 3".
          type: string
        Number:
          description: Counts from 1.
          minimum: 0
          type: integer
        Outcome:
          enum:
          - deploying
          - rolling back
          - succeeded
          - failed
          - rolled back
          - superseded
          type: string
        Restores:
          description: The revision to which this one has returned, if it is a rollback.
          minimum: 0
          type:
          - integer
          - "null"
      required:
      - Number
      - CreatedAt
      - CreatedBy
      - Outcome
      - Description
      type: object
    Rights:
      description: A role and its scope. The default reaches no stack.
      properties:
        Allow:
          description: Some of `Right::OPTIONAL`.
          items:
            enum:
            - read
            - env
            - configs
            - logs
            - exec
            - scale
            - deploy
            - audit
            - users
            - cluster
            type: string
          type: array
          uniqueItems: true
        Cluster:
          description: Whether the role applies to all stacks, and to the objects without a stack.
          type: boolean
        Role:
          enum:
          - viewer
          - operator
          - deployer
          - admin
          type: string
        Stacks:
          items:
            type: string
          type: array
          uniqueItems: true
      required:
      - Role
      - Stacks
      - Cluster
      - Allow
      type: object
    RouteImport:
      description: The part of Traefik's configuration that the cluster takes over.
      properties:
        AcmeCertificates:
          additionalProperties:
            type: string
          description: Chains with their keys, PEM in Base64, by a name for messages. The leader renews them by ACME.
          type: object
        Proxy:
          description: Replaces `Proxy` in the spec of the swarm.
        Secrets:
          additionalProperties:
            type: string
          description: Chains with their keys, PEM in Base64, by the name of the secret that stores each.
          type: object
        Zones:
          additionalProperties:
            $ref: "#/components/schemas/DnsZoneSpec"
          type: object
      type: object
    RouteImportPlan:
      description: No text has a key, a token or a password hash.
      properties:
        Changes:
          description: The certificates, secrets and zones that differ from the stored ones.
          items:
            type: string
          type: array
        Warnings:
          description: The unusable parts of the request, and the new problems of routes.
          items:
            type: string
          type: array
      required:
      - Changes
      - Warnings
      type: object
    RouteList:
      properties:
        CACert:
          description: The root of the cluster's CA for routes, PEM. Empty until the proxy has been on.
          type: string
        DNSZones:
          description: The zones for the challenge DNS-01. Only an admin of the cluster sees them.
          items:
            $ref: "#/components/schemas/DnsZoneStatus"
          type: array
        Enabled:
          description: While the proxy is off, there are no routes.
          type: boolean
        Routes:
          items:
            $ref: "#/components/schemas/RouteStatus"
          type: array
      required:
      - Enabled
      - CACert
      - Routes
      - DNSZones
      type: object
    RoutePage:
      properties:
        CACert:
          type: string
        DNSZones:
          items:
            $ref: "#/components/schemas/DnsZoneStatus"
          type: array
        Enabled:
          type: boolean
        Rows:
          items:
            $ref: "#/components/schemas/RouteRow"
          type: array
        Total:
          description: The number of matching rows on all pages.
          minimum: 0
          type: integer
      required:
      - Total
      - Rows
      - Enabled
      - CACert
      - DNSZones
      type: object
    RouteRow:
      description: A route, or a service whose labels have problems and define no route.
      properties:
        Certificates:
          description: Empty for a route without TLS.
          items:
            $ref: "#/components/schemas/CertificateStatus"
          type: array
        DesiredTasks:
          minimum: 0
          type: integer
        HealthyTasks:
          minimum: 0
          type: integer
        Host:
          description: The host and the path, or the rule if it has other conditions.
          type: string
        Name:
          description: The name in metrics and logs. Empty for a service without a route.
          type: string
        Problems:
          items:
            $ref: "#/components/schemas/Finding"
          type: array
        Service:
          description: The name of the service that has the labels.
          type: string
        URL:
          type: string
      required:
      - Name
      - Host
      - Service
      - HealthyTasks
      - DesiredTasks
      - Certificates
      - Problems
      - URL
      type: object
    RouteStatus:
      description: A route, or a service whose labels have problems and define no route.
      properties:
        Certificates:
          description: Empty for a route without TLS.
          items:
            $ref: "#/components/schemas/CertificateStatus"
          type: array
        DesiredTasks:
          minimum: 0
          type: integer
        HealthyTasks:
          minimum: 0
          type: integer
        Host:
          description: The host and the path, or the rule if it has other conditions.
          type: string
        Name:
          description: The name in metrics and logs. Empty for a service without a route.
          type: string
        Problems:
          items:
            $ref: "#/components/schemas/Finding"
          type: array
        Service:
          description: The name of the service that has the labels.
          type: string
      required:
      - Name
      - Host
      - Service
      - HealthyTasks
      - DesiredTasks
      - Certificates
      - Problems
      type: object
    RunStatus:
      description: A run, or the record of consecutive occurrences that were skipped for one reason.
      properties:
        EndedAt:
          format: date-time
          type:
          - string
          - "null"
        Message:
          description: Says why the run has not succeeded. It contains no text from a node.
          type: string
        Number:
          description: One more than the `JobIteration` of its tasks. `null` for skipped occurrences.
          minimum: 0
          type:
          - integer
          - "null"
        ScheduledAt:
          description: The occurrence, or the first skipped one. `null` if a client has started the run.
          format: date-time
          type:
          - string
          - "null"
        Skipped:
          description: The number of skipped occurrences.
          minimum: 0
          type: integer
        StartedAt:
          format: date-time
          type: string
        State:
          enum:
          - running
          - succeeded
          - failed
          - timed-out
          - replaced
          - skipped
          type: string
        Tasks:
          description: Oldest first. Each attempt is a task.
          items:
            $ref: "#/components/schemas/RunTask"
          type: array
      required:
      - Number
      - State
      - ScheduledAt
      - StartedAt
      - EndedAt
      - Message
      - Skipped
      - Tasks
      type: object
    RunTask:
      properties:
        Error:
          type: string
        ExitCode:
          description: "`null` unless the container has run and ended."
          format: int64
          type:
          - integer
          - "null"
        ID:
          type: string
        NodeID:
          type:
          - string
          - "null"
        State:
          enum:
          - new
          - pending
          - assigned
          - accepted
          - preparing
          - ready
          - starting
          - running
          - complete
          - shutdown
          - failed
          - rejected
          - remove
          - orphaned
          type: string
      required:
      - ID
      - NodeID
      - State
      - ExitCode
      - Error
      type: object
    ScalingDecision:
      properties:
        At:
          format: date-time
          type: string
        Figures:
          anyOf:
          - $ref: "#/components/schemas/MetricFigures"
          - type: "null"
          description: "`null` if the count was outside of its bounds."
        From:
          minimum: 0
          type: integer
        Reason:
          description: Includes the figures.
          type: string
        To:
          minimum: 0
          type: integer
      required:
      - At
      - From
      - To
      - Reason
      - Figures
      type: object
    ScheduleStatus:
      description: The response to `GET /swarm/services/{id}/runs`.
      properties:
        LastSuccessAt:
          format: date-time
          type:
          - string
          - "null"
        NextRunAt:
          format: date-time
          type:
          - string
          - "null"
        Runs:
          description: Newest first.
          items:
            $ref: "#/components/schemas/RunStatus"
          type: array
        Schedule:
          description: Empty after the removal of the label.
          type: string
        Suspended:
          type: boolean
        Timezone:
          type: string
      required:
      - Schedule
      - Timezone
      - Suspended
      - NextRunAt
      - LastSuccessAt
      - Runs
      type: object
    ServiceCounts:
      description: A service is healthy here unless it is down, is degraded, or waits with no ready task.
      properties:
        Healthy:
          minimum: 0
          type: integer
        Total:
          minimum: 0
          type: integer
      required:
      - Total
      - Healthy
      type: object
    ServiceDetail:
      properties:
        CanRollBack:
          description: Whether a rollback that names no revision has something to do.
          type: boolean
        Canary:
          anyOf:
          - $ref: "#/components/schemas/CanaryStatus"
          - type: "null"
        Command:
          items:
            type: string
          type: array
        Configs:
          items:
            $ref: "#/components/schemas/Reference"
          type: array
        Constraints:
          items:
            type: string
          type: array
        Controller:
          description: What decides the tasks, if the spec does not.
          enum:
          - scheduled
          - autoscaled
          - sidecar
          - null
          type:
          - string
          - "null"
        Desired:
          minimum: 0
          type: integer
        Env:
          description: Values are redacted without the right `env`.
          items:
            type: string
          type: array
        Health:
          $ref: "#/components/schemas/Health"
        HostOptions:
          description: For example `privileged=true`.
          items:
            type: string
          type: array
        ID:
          type: string
        Image:
          description: Without its digest.
          type: string
        Labels:
          additionalProperties:
            type: string
          type: object
        Limits:
          $ref: "#/components/schemas/Usage"
          description: Per task. Zero stands for none.
        Mode:
          enum:
          - replicated
          - global
          - replicated-job
          - global-job
          type: string
        Mounts:
          items:
            $ref: "#/components/schemas/MountRow"
          type: array
        Name:
          type: string
        Networks:
          items:
            $ref: "#/components/schemas/Reference"
          type: array
        Ports:
          description: As in `service ls`.
          items:
            type: string
          type: array
        Primary:
          anyOf:
          - $ref: "#/components/schemas/Reference"
          - type: "null"
        Reservations:
          $ref: "#/components/schemas/Usage"
        Running:
          description: A job counts its completed and its total tasks.
          minimum: 0
          type: integer
        Schedule:
          anyOf:
          - $ref: "#/components/schemas/ScheduleStatus"
          - type: "null"
          description: Each run has at most five tasks.
        Secrets:
          items:
            $ref: "#/components/schemas/Reference"
          type: array
        Sidecars:
          items:
            $ref: "#/components/schemas/Reference"
          type: array
        Stack:
          description: Empty outside of a stack.
          type: string
        Update:
          anyOf:
          - $ref: "#/components/schemas/UpdateProgress"
          - type: "null"
          description: "`Done` counts the running tasks with the current spec."
        UpdatedAt:
          format: date-time
          type: string
        UpdatedBy:
          type: string
        Usage:
          anyOf:
          - $ref: "#/components/schemas/Usage"
          - type: "null"
        Volumes:
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/VolumeUse"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
      required:
      - ID
      - Name
      - Stack
      - Image
      - Mode
      - Controller
      - Health
      - Running
      - Desired
      - Update
      - Usage
      - UpdatedAt
      - UpdatedBy
      - CanRollBack
      - Canary
      - Schedule
      - Primary
      - Sidecars
      - Volumes
      - HostOptions
      - Command
      - Env
      - Labels
      - Constraints
      - Ports
      - Mounts
      - Limits
      - Reservations
      - Networks
      - Secrets
      - Configs
      type: object
    ServiceProgress:
      description: The managers compute it, and clients only show it.
      properties:
        Cause:
          description: What the service waits for, or why it has failed.
          enum:
          - starting
          - verifying
          - stopping
          - held stop
          - not listening
          - port taken
          - no node
          - apart from data
          - blocked
          - crashing
          - not restarted
          - unhealthy
          - reload failed
          - no primary
          - update paused
          - sidecar
          - dependency
          - null
          type:
          - string
          - "null"
        Desired:
          minimum: 0
          type: integer
        FailedTask:
          description: The task whose log explains the failure.
          type:
          - string
          - "null"
        ID:
          type:
          - string
          - "null"
        Message:
          description: Says the cause in words.
          type: string
        Name:
          type: string
        Phase:
          enum:
          - waiting
          - updating
          - canary
          - done
          - unchanged
          - failed
          - rolled back
          - skipped
          type: string
        Ready:
          description: The ready tasks of the new spec, or the completed tasks of a job.
          minimum: 0
          type: integer
        RejectedPayloads:
          description: The ids of the secrets and configs whose current version a rollback has rejected.
          items:
            type: string
          type: array
        Repair:
          description: A sentence that says how to repair a failure.
          type: string
        Since:
          description: Earlier failures do not count. A client that waits repeats this time in its next request.
          format: date-time
          type:
          - string
          - "null"
      required:
      - Name
      - ID
      - Phase
      - Ready
      - Desired
      - Message
      - FailedTask
      type: object
    ServiceRollback:
      description: What `swarm service rollback` does if it names no revision.
      properties:
        Method:
          enum:
          - previous
          - restore
          - resume
          - stay
          type: string
        Replicas:
          description: The number of replicas, if the rollback changes it.
          minimum: 0
          type:
          - integer
          - "null"
        Revision:
          description: "`null` for a previous spec that the history lacks."
          minimum: 0
          type:
          - integer
          - "null"
      required:
      - Method
      - Revision
      - Replicas
      type: object
    ServiceRow:
      properties:
        Controller:
          description: What decides the tasks, if the spec does not.
          enum:
          - scheduled
          - autoscaled
          - sidecar
          - null
          type:
          - string
          - "null"
        Desired:
          minimum: 0
          type: integer
        Health:
          $ref: "#/components/schemas/Health"
        ID:
          type: string
        Image:
          description: Without its digest.
          type: string
        Mode:
          enum:
          - replicated
          - global
          - replicated-job
          - global-job
          type: string
        Name:
          type: string
        Running:
          description: A job counts its completed and its total tasks.
          minimum: 0
          type: integer
        Stack:
          description: Empty outside of a stack.
          type: string
        Update:
          anyOf:
          - $ref: "#/components/schemas/UpdateProgress"
          - type: "null"
          description: "`Done` counts the running tasks with the current spec."
        UpdatedAt:
          format: date-time
          type: string
        Usage:
          anyOf:
          - $ref: "#/components/schemas/Usage"
          - type: "null"
      required:
      - ID
      - Name
      - Stack
      - Image
      - Mode
      - Controller
      - Health
      - Running
      - Desired
      - Update
      - Usage
      - UpdatedAt
      type: object
    Session:
      properties:
        Granted:
          description: Every right that follows from `Rights`.
          items:
            enum:
            - read
            - env
            - configs
            - logs
            - exec
            - scale
            - deploy
            - audit
            - users
            - cluster
            type: string
          type: array
        HasQuorum:
          type: boolean
        Manager:
          description: The host name of the manager that responds.
          type: string
        Managers:
          description: Empty for a client that sees only some stacks.
          items:
            $ref: "#/components/schemas/ManagerLink"
          type: array
        Rights:
          $ref: "#/components/schemas/Rights"
        User:
          type: string
      required:
      - User
      - Rights
      - Granted
      - Manager
      - HasQuorum
      - Managers
      type: object
    SessionCreate:
      properties:
        Code:
          type: string
      type: object
    SessionKey:
      properties:
        Key:
          type: string
      required:
      - Key
      type: object
    SettingStatus:
      description: How far one node has applied one setting.
      properties:
        Message:
          description: The reason for any phase but `applied`.
          type: string
        Phase:
          description: A node with `failed` keeps trying, and one with `absent` applies the setting when it returns. The release of a node with `unreported` does not tell.
          enum:
          - pending
          - applied
          - failed
          - absent
          - unreported
          type: string
      required:
      - Phase
      type: object
    Silence:
      description: Holds back the alerts of a subject.
      properties:
        Subject:
          description: Empty for all problems.
          type: string
        Until:
          format: date-time
          type: string
      required:
      - Subject
      - Until
      type: object
    SilenceRequest:
      description: The body of `POST /swarm/alert-silences`.
      properties:
        Duration:
          description: In nanoseconds, at most a year. Zero ends the silence.
          format: int64
          type: integer
        Subject:
          description: The name of a stack, a service or a node, or the check or the key of a recorded problem. Empty for all problems.
          type: string
      type: object
    SkippedService:
      properties:
        Reason:
          type: string
        Service:
          type: string
      required:
      - Service
      - Reason
      type: object
    SlotRow:
      properties:
        Earlier:
          description: The number of earlier tasks in the slot.
          minimum: 0
          type: integer
        HasContainer:
          description: Whether a container has run, so that a log may exist.
          type: boolean
        HealthOutput:
          description: What its failed health check printed. Empty without the right to read logs.
          type: string
        History:
          description: The earlier tasks, newest first. Empty unless the parameter `expand` is the name of this row.
          items:
            $ref: "#/components/schemas/TaskRow"
          type: array
        ID:
          type: string
        Image:
          type: string
        IsPrimary:
          description: Whether the name of a service with `swarm.primary` leads to this task.
          type: boolean
        Name:
          description: "`web.3`, or `web.HOSTNAME` in a global service."
          type: string
        Node:
          anyOf:
          - $ref: "#/components/schemas/Reference"
          - type: "null"
        Phase:
          $ref: "#/components/schemas/Phase"
        Reason:
          description: Why the task waits or failed. Otherwise empty.
          type: string
        RestartReason:
          description: Why the node last did so. Empty without restarts.
          type: string
        Restarts:
          description: How often its node has restarted the container in place.
          minimum: 0
          type: integer
        Service:
          type: string
        Since:
          description: The time of the last change of its state.
          format: date-time
          type: string
        Usage:
          anyOf:
          - $ref: "#/components/schemas/Usage"
          - type: "null"
      required:
      - ID
      - Name
      - Service
      - Node
      - Image
      - Phase
      - IsPrimary
      - Reason
      - HealthOutput
      - Restarts
      - RestartReason
      - Since
      - HasContainer
      - Usage
      - Earlier
      - History
      type: object
    SsoAuthorization:
      description: The start of a person's login. The cluster stores nothing of it, so any manager can finish it.
      properties:
        State:
          description: The client must refuse a redirect with another `state`.
          type: string
        URL:
          description: The page of the provider.
          type: string
        Verifier:
          description: The secret of PKCE, which the client returns with the code.
          type: string
      required:
      - URL
      - State
      - Verifier
      type: object
    SsoIdentity:
      description: Marks a user that a login has created.
      properties:
        IsJob:
          type: boolean
        ProviderID:
          type: string
        Rules:
          description: The rules from which the last login has its rights.
          items:
            type: string
          type: array
          uniqueItems: true
        Subject:
          description: The claim `sub`.
          type: string
        URL:
          description: The address of the cluster at the last login.
          type: string
      required:
      - ProviderID
      - Subject
      - IsJob
      - Rules
      - URL
      type: object
    SsoListing:
      description: The response of `GET /swarm/sso`.
      properties:
        CACertificate:
          description: The root that verifies the API port, PEM. Empty if the port has never been on.
          type: string
        Providers:
          items:
            $ref: "#/components/schemas/SsoProviderStatus"
          type: array
        Rules:
          description: The rules whose rights those of the client include.
          items:
            $ref: "#/components/schemas/SsoRuleStatus"
          type: array
        URLs:
          description: The addresses for a login, the preferred one first. Each is a valid audience.
          items:
            type: string
          type: array
      required:
      - Providers
      - Rules
      - URLs
      - CACertificate
      type: object
    SsoLogin:
      description: The result of a login.
      properties:
        Addresses:
          description: The `host:port` of each way to the API port, the preferred one first.
          items:
            type: string
          type: array
        CACertificate:
          description: The root that verifies the API port, PEM.
          type: string
        Certificate:
          description: PEM. Empty for a browser.
          type: string
        ExpiresAt:
          format: date-time
          type: string
        LinkCode:
          description: The code for `POST /swarm/session`. Empty with a certificate.
          type: string
        Rights:
          $ref: "#/components/schemas/Rights"
        User:
          type: string
        Warnings:
          items:
            type: string
          type: array
      required:
      - User
      - Rights
      - ExpiresAt
      - Addresses
      - CACertificate
      - Certificate
      - LinkCode
      - Warnings
      type: object
    SsoLoginRequest:
      description: The body of `POST /swarm/sso/login`. It has either a token, or a code with its verifier.
      properties:
        Code:
          type: string
        PublicKey:
          description: The key to certify, PEM. Without one, the response has the code of a login link.
          type: string
        Stack:
          description: Considers only the rules that reach this stack. Empty for all rules.
          type: string
        Target:
          $ref: "#/components/schemas/SsoTarget"
        Token:
          description: The ID token of a job.
          type: string
        Verifier:
          type: string
      type: object
    SsoProviderRequest:
      description: The body of `POST /swarm/sso/providers/{id}`.
      properties:
        ClientSecret:
          description: Empty keeps the secret of the same client. A public client has none.
          type: string
        Spec:
          $ref: "#/components/schemas/SsoProviderSpec"
      type: object
    SsoProviderSpec:
      description: The settings of a provider of OpenID Connect, without its secret.
      properties:
        CACertificate:
          description: The roots that verify the provider, PEM. Empty for those of the manager's host.
          type: string
        ClientID:
          description: Empty for a CI system. A provider serves either people or jobs.
          type: string
        Expiry:
          description: The validity of a login in nanoseconds. Zero stands for 8 hours, or 15 minutes for a job.
          format: int64
          type: integer
        Issuer:
          description: Must equal the claim `iss`, including a final slash.
          type: string
        Scope:
          description: The scopes, separated by spaces. Empty keeps the stored text, because Gitea binds the approval of a person to it. A new provider gets the usual scopes that it supports.
          type: string
      required:
      - Issuer
      - ClientID
      - Scope
      - CACertificate
      - Expiry
      type: object
    SsoProviderStatus:
      properties:
        Error:
          description: Why the leader's last request to the provider has failed, or empty.
          type: string
        Name:
          type: string
        RedirectURIs:
          description: What the provider must allow for the preferred address. Empty for a CI system.
          items:
            type: string
          type: array
        Spec:
          $ref: "#/components/schemas/SsoProviderSpec"
        Suspended:
          description: Set by a restore or a forced cluster, whose state may lack the removal of a rule.
          type: boolean
      required:
      - Name
      - Spec
      - RedirectURIs
      - Suspended
      - Error
      type: object
    SsoRule:
      properties:
        ExpiresAt:
          description: The expiry of the author's credential. `null` for the rule of an admin of the cluster.
          format: date-time
          type:
          - string
          - "null"
        ID:
          type: string
        Origin:
          $ref: "#/components/schemas/CredentialOrigin"
          description: The author and its issuers. They become the issuers of each credential from this rule.
        Spec:
          $ref: "#/components/schemas/SsoRuleSpec"
      required:
      - ID
      - Spec
      - Origin
      - ExpiresAt
      type: object
    SsoRuleCreated:
      properties:
        ID:
          type: string
        Warnings:
          items:
            type: string
          type: array
      required:
      - ID
      - Warnings
      type: object
    SsoRuleSpec:
      description: Gives its rights to each login that meets all its conditions.
      properties:
        Conditions:
          items:
            $ref: "#/components/schemas/ClaimCondition"
          type: array
          uniqueItems: true
        Rights:
          $ref: "#/components/schemas/Rights"
      required:
      - Conditions
      - Rights
      type: object
    SsoRuleStatus:
      properties:
        Error:
          description: Why the rule admits no login now, or empty.
          type: string
        Provider:
          type: string
        Rule:
          $ref: "#/components/schemas/SsoRule"
      required:
      - Provider
      - Rule
      - Error
      type: object
    SsoTarget:
      description: Determines where a provider sends the browser after a login.
      properties:
        LoopbackPort:
          description: The port on which the command line listens. `null` for the web UI.
          maximum: 65535
          minimum: 0
          type:
          - integer
          - "null"
        Provider:
          description: Empty for a job, whose token names its issuer.
          type: string
        URL:
          description: "The address at which the client has verified the cluster: `https://HOST[:PORT]`."
          type: string
      type: object
    StackCheck:
      description: "The body of `POST /swarm/stacks/{id}/check`: the objects of a stack file. Services refer to the others by name."
      properties:
        Configs:
          description: Without their data.
          items:
            description: Docker's `SecretSpec` or `ConfigSpec`.
            type: object
          type: array
        Networks:
          items:
            description: The body of Docker's `POST /networks/create`.
            type: object
          type: array
        Secrets:
          description: Without their data.
          items:
            description: Docker's `SecretSpec` or `ConfigSpec`.
            type: object
          type: array
        Services:
          items:
            description: Docker's `ServiceSpec`.
            type: object
          type: array
      type: object
    StackDetail:
      properties:
        Deployment:
          anyOf:
          - $ref: "#/components/schemas/Deployment"
          - type: "null"
        Desired:
          minimum: 0
          type: integer
        Health:
          $ref: "#/components/schemas/Health"
        Name:
          type: string
        Running:
          minimum: 0
          type: integer
        Services:
          minimum: 0
          type: integer
        Status:
          $ref: "#/components/schemas/StackStatus"
        Usage:
          anyOf:
          - $ref: "#/components/schemas/Usage"
          - type: "null"
      required:
      - Name
      - Health
      - Services
      - Running
      - Desired
      - Usage
      - Status
      - Deployment
      type: object
    StackHostAccess:
      description: The response of `GET /swarm/stacks/{id}/host-access`.
      properties:
        Enabled:
          description: The setting of the cluster.
          type: boolean
        Options:
          description: The options that this client may use in the stack.
          items:
            enum:
            - device
            - device-cgroup-rule
            - gpus
            - ipc
            - pid
            - privileged
            - runtime
            - security-opt
            - shm-size
            - userns
            type: string
          type: array
      required:
      - Enabled
      - Options
      type: object
    StackPlan:
      properties:
        Base:
          description: Identifies the versions of the stack's objects that the plan assumes.
          type: string
        Changes:
          description: In the order of the deployment. Unchanged objects are omitted.
          items:
            $ref: "#/components/schemas/ObjectChange"
          type: array
        Errors:
          description: The reasons for which the manager would refuse the deployment, such as a quota.
          items:
            type: string
          type: array
        Images:
          additionalProperties:
            type: string
          description: The pinned image by the name of a service.
          type: object
        Notes:
          description: What becomes true with this deployment, such as the node of a bind. It needs no action.
          items:
            type: string
          type: array
        Warnings:
          description: Includes the tasks that would fit on no node.
          items:
            type: string
          type: array
      required:
      - Base
      - Changes
      - Images
      - Errors
      - Notes
      - Warnings
      type: object
    StackPolicy:
      description: What an admin has decided for the stack of this name. It outlives the objects of the stack.
      properties:
        BackupBytes:
          description: The limit for the backups of the stack. Absent for the built-in default. The largest value stands for no limit.
          minimum: 0
          type:
          - integer
          - "null"
        Constraints:
          description: The placement constraints that admission adds to the services of a deployer.
          items:
            type: string
          type: array
          uniqueItems: true
        DefaultLimits:
          $ref: "#/components/schemas/DefaultLimits"
        Grants:
          items:
            $ref: "#/components/schemas/Grant"
          type: array
          uniqueItems: true
        ID:
          type: string
        Name:
          type: string
        ProtectedBinds:
          description: The paths of the binds that a node mounts for a restricted task only if root alone can replace their components. Each new grant of a bind adds its path.
          items:
            type: string
          type: array
          uniqueItems: true
        Quota:
          additionalProperties: false
          description: The limits. A resource without an entry is unlimited.
          properties:
            backup-bytes:
              minimum: 0
              type: integer
            config-bytes:
              minimum: 0
              type: integer
            cpu:
              minimum: 0
              type: integer
            memory:
              minimum: 0
              type: integer
            networks:
              minimum: 0
              type: integer
            ports:
              minimum: 0
              type: integer
            replicas:
              minimum: 0
              type: integer
            secret-bytes:
              minimum: 0
              type: integer
          type: object
        Restricted:
          description: Set once the stack has a deployer who is no admin of the cluster. The nodes and the proxy then isolate all its services.
          type: boolean
        Version:
          $ref: "#/components/schemas/Version"
      required:
      - ID
      - Version
      - Name
      - Restricted
      - Grants
      - Quota
      - DefaultLimits
      - Constraints
      type: object
    StackPolicyUpdate:
      description: The body of `POST /swarm/stacks/{id}/update`. It changes only what it names.
      properties:
        AddConstraints:
          items:
            type: string
          type: array
          uniqueItems: true
        DefaultLimits:
          $ref: "#/components/schemas/DefaultLimits"
          description: Zero restores the built-in default.
        Grant:
          items:
            $ref: "#/components/schemas/Grant"
          type: array
          uniqueItems: true
        Quota:
          additionalProperties: false
          properties:
            backup-bytes:
              minimum: 0
              type: integer
            config-bytes:
              minimum: 0
              type: integer
            cpu:
              minimum: 0
              type: integer
            memory:
              minimum: 0
              type: integer
            networks:
              minimum: 0
              type: integer
            ports:
              minimum: 0
              type: integer
            replicas:
              minimum: 0
              type: integer
            secret-bytes:
              minimum: 0
              type: integer
          type: object
        RemoveConstraints:
          items:
            type: string
          type: array
          uniqueItems: true
        Revoke:
          items:
            $ref: "#/components/schemas/Grant"
          type: array
          uniqueItems: true
        Unlimited:
          description: The resources whose limit ends.
          items:
            enum:
            - replicas
            - cpu
            - memory
            - ports
            - networks
            - secret-bytes
            - config-bytes
            - backup-bytes
            type: string
          type: array
          uniqueItems: true
      type: object
    StackRow:
      properties:
        Desired:
          minimum: 0
          type: integer
        Health:
          $ref: "#/components/schemas/Health"
        Name:
          type: string
        Running:
          minimum: 0
          type: integer
        Services:
          minimum: 0
          type: integer
        Usage:
          anyOf:
          - $ref: "#/components/schemas/Usage"
          - type: "null"
      required:
      - Name
      - Health
      - Services
      - Running
      - Desired
      - Usage
      type: object
    StackServiceSpec:
      properties:
        DependsOn:
          items:
            $ref: "#/components/schemas/Dependency"
          type: array
        Spec:
          description: Refers to networks, secrets and configs by name.
          type: object
      required:
      - Spec
      - DependsOn
      type: object
    StackSource:
      description: A stack file before interpolation. The managers keep it for the editor of the web UI.
      properties:
        Author:
          description: The client that has sent the text. The manager sets it. Empty if it is unknown.
          type: string
        IsTrusted:
          description: False if a deployer other than the reader may have chosen the text, which need not match the deployed services. The manager sets it.
          type: boolean
        Text:
          type: string
      required:
      - Text
      - Author
      - IsTrusted
      type: object
    StackSpec:
      description: The desired objects of a stack. Each has its full name and the label of the stack.
      properties:
        Configs:
          items:
            description: Docker's `SecretSpec` or `ConfigSpec`.
            type: object
          type: array
        DisabledServices:
          description: The full names of the services that the file has in profiles that are off. A prune keeps them.
          items:
            type: string
          type: array
          uniqueItems: true
        Networks:
          items:
            description: The body of Docker's `POST /networks/create`.
            type: object
          type: array
        Project:
          anyOf:
          - $ref: "#/components/schemas/ComposeProject"
          - type: "null"
          description: With it, the manager searches the nodes for the data of the mounts, and adapts the services.
        Secrets:
          items:
            description: Docker's `SecretSpec` or `ConfigSpec`.
            type: object
          type: array
        Services:
          items:
            $ref: "#/components/schemas/StackServiceSpec"
          type: array
      required:
      - Networks
      - Secrets
      - Configs
      - Services
      type: object
    StackStatus:
      description: An entry of `GET /swarm/stacks`.
      properties:
        Backups:
          anyOf:
          - $ref: "#/components/schemas/BackupShare"
          - type: "null"
          description: Absent if the stack has no quota for backups, and they were never enabled.
        Compose:
          description: Whether the last deployment had `--compose`. The next one then has it by default.
          type: boolean
        FileNote:
          description: The `FileNote` of the last deployment.
          type: string
        Name:
          type: string
        Policy:
          anyOf:
          - $ref: "#/components/schemas/StackPolicy"
          - type: "null"
        Services:
          minimum: 0
          type: integer
        Usage:
          additionalProperties: false
          properties:
            backup-bytes:
              minimum: 0
              type: integer
            config-bytes:
              minimum: 0
              type: integer
            cpu:
              minimum: 0
              type: integer
            memory:
              minimum: 0
              type: integer
            networks:
              minimum: 0
              type: integer
            ports:
              minimum: 0
              type: integer
            replicas:
              minimum: 0
              type: integer
            secret-bytes:
              minimum: 0
              type: integer
          type: object
      required:
      - Name
      - Services
      - Usage
      - Policy
      type: object
    StartedBackupRun:
      properties:
        ID:
          type: string
      required:
      - ID
      type: object
    StartedRun:
      description: The response to `POST /swarm/services/{id}/run`.
      properties:
        Number:
          minimum: 0
          type: integer
      required:
      - Number
      type: object
    StartedVolumeMove:
      properties:
        CopiedBytes:
          description: Counts from zero again after an election.
          minimum: 0
          type: integer
        Error:
          type: string
        GlobalUses:
          description: The global services whose tasks a restore starts again. They have no slots in `uses`.
          items:
            $ref: "#/components/schemas/GlobalVolumeUse"
          type: array
        ID:
          type: string
        Phase:
          enum:
          - copying
          - preparing
          - stopping
          - finishing
          - cancelling
          - completed
          - failed
          type: string
        Restore:
          anyOf:
          - $ref: "#/components/schemas/VolumeRestoreStatus"
          - type: "null"
          description: Present if the files come from a backup.
        Source:
          description: A host name.
          type: string
        StartedAt:
          format: date-time
          type: string
        Target:
          description: A host name.
          type: string
        Uses:
          description: The slots that have the volumes on the source or on the target.
          items:
            $ref: "#/components/schemas/VolumeUse"
          type: array
        Volumes:
          items:
            type: string
          type: array
        Warnings:
          description: Names the binds that stay behind, and the volumes that get the present files of the target.
          items:
            type: string
          type: array
      required:
      - ID
      - Volumes
      - Source
      - Target
      - Phase
      - Error
      - CopiedBytes
      - StartedAt
      - Uses
      - Warnings
      type: object
    Summaries:
      description: Every page takes `offset`, `limit`, `search` and `sort`. The first sort key is the default. A filter takes a name or an id.
      properties:
        alerts:
          $ref: "#/components/schemas/AlertStatus"
          description: The channels, the silences and the last alerts. Needs the right `cluster`.
        audit:
          description: "Newest first. `search` also matches the user and the action. Filter: `denied=1`. Needs the right `audit`."
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/AuditRecord"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        backups:
          $ref: "#/components/schemas/BackupPage"
          description: "Sort keys: name, state."
        configs:
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/ObjectRow"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        drain:
          $ref: "#/components/schemas/DrainPreview"
          description: What a drain of `node` would do now. Needs the right `cluster`. A `GET` with `containers=1` also names the standalone containers. `reboot=1` previews the drain of `swarm host reboot`. For the quorum, `moves=1` assumes that the volumes move first, and `with=NODE,NODE` that these nodes are drained too.
        events:
          description: Newest first.
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/EventRow"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        history:
          description: Takes `stack` or `service`. Newest first.
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/Revision"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        map:
          $ref: "#/components/schemas/ClusterMap"
          description: "Managers first, then by name. Filters: `service` (its nodes), `unsettled=1` (nodes whose letter is not `o`)."
        networks:
          description: "Sort keys: name, created. Filter: `stack`."
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/ObjectRow"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        node:
          $ref: "#/components/schemas/NodeDetail"
          description: Takes `node`.
        nodes:
          description: "Sort keys: name, state, role, tasks, cpu, memory."
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/NodeRow"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        overview:
          $ref: "#/components/schemas/Overview"
        problems:
          description: "Errors first. Filters: `stack`, `service`, `node`."
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/Problem"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        routes:
          $ref: "#/components/schemas/RoutePage"
          description: "Sort keys: name, service, expiry. Filters: `stack`, `service`."
        search:
          description: The ten best matches of `search` among all kinds.
          items:
            $ref: "#/components/schemas/Reference"
          type: array
        secrets:
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/ObjectRow"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        service:
          $ref: "#/components/schemas/ServiceDetail"
          description: Takes `service`.
        services:
          description: "Sort keys: name, health, tasks, cpu, memory, updated. Filters: `stack`, `network`, `secret`, `config`."
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/ServiceRow"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        slots:
          description: "Takes `service` or `node`. Sort keys: name, state, node, cpu, memory."
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/SlotRow"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        stack:
          $ref: "#/components/schemas/StackDetail"
          description: Takes `stack`. The deployment omits unchanged services, and all services once it has succeeded.
        stacks:
          description: "Sort keys: name, health, services, tasks, cpu, memory."
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/StackRow"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        task:
          $ref: "#/components/schemas/TaskDetail"
          description: Takes `task`.
        usage:
          $ref: "#/components/schemas/UsageSummary"
          description: The last hour of `service`, `stack` or `node`, or else of everything that the client sees.
        users:
          description: "Sort keys: name, role. Needs the right `users`."
          properties:
            Rows:
              items:
                $ref: "#/components/schemas/User"
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
        volumes:
          $ref: "#/components/schemas/VolumePage"
          description: "Sort keys: name, node. Filters: `stack`, `node`."
      required:
      - overview
      - problems
      - events
      - map
      - search
      - stacks
      - stack
      - services
      - service
      - history
      - slots
      - task
      - nodes
      - node
      - drain
      - networks
      - secrets
      - configs
      - volumes
      - backups
      - usage
      - routes
      - alerts
      - users
      - audit
      type: object
    TaskCounts:
      properties:
        Desired:
          minimum: 0
          type: integer
        Running:
          minimum: 0
          type: integer
      required:
      - Desired
      - Running
      type: object
    TaskDetail:
      properties:
        Addresses:
          items:
            type: string
          type: array
        CanExec:
          type: boolean
        ContainerID:
          type: string
        HasContainer:
          description: Whether a container has run, so that a log may exist.
          type: boolean
        HealthOutput:
          description: What its failed health check printed. Empty without the right to read logs.
          type: string
        ID:
          type: string
        Image:
          type: string
        IsPrimary:
          description: Whether the name of a service with `swarm.primary` leads to this task.
          type: boolean
        Name:
          description: "`web.3`, or `web.HOSTNAME` in a global service."
          type: string
        Node:
          anyOf:
          - $ref: "#/components/schemas/Reference"
          - type: "null"
        Phase:
          $ref: "#/components/schemas/Phase"
        Reason:
          description: Why the task waits or failed. Otherwise empty.
          type: string
        RestartReason:
          description: Why the node last did so. Empty without restarts.
          type: string
        Restarts:
          description: How often its node has restarted the container in place.
          minimum: 0
          type: integer
        Service:
          type: string
        Since:
          description: The time of the last change of its state.
          format: date-time
          type: string
        Usage:
          anyOf:
          - $ref: "#/components/schemas/Usage"
          - type: "null"
      required:
      - ID
      - Name
      - Service
      - Node
      - Image
      - Phase
      - IsPrimary
      - Reason
      - HealthOutput
      - Restarts
      - RestartReason
      - Since
      - HasContainer
      - Usage
      - ContainerID
      - Addresses
      - CanExec
      type: object
    TaskMove:
      properties:
        Error:
          description: Why the move failed or was cancelled.
          type: string
        From:
          description: A hostname, or the id of a removed node.
          type: string
        Service:
          type: string
        ServiceID:
          type: string
        Slot:
          minimum: 0
          type: integer
        State:
          enum:
          - waiting
          - moving
          - moved
          - failed
          - cancelled
          type: string
        To:
          type: string
      required:
      - ServiceID
      - Service
      - Slot
      - From
      - To
      - State
      - Error
      type: object
    TaskRow:
      properties:
        HasContainer:
          description: Whether a container has run, so that a log may exist.
          type: boolean
        HealthOutput:
          description: What its failed health check printed. Empty without the right to read logs.
          type: string
        ID:
          type: string
        Image:
          type: string
        IsPrimary:
          description: Whether the name of a service with `swarm.primary` leads to this task.
          type: boolean
        Name:
          description: "`web.3`, or `web.HOSTNAME` in a global service."
          type: string
        Node:
          anyOf:
          - $ref: "#/components/schemas/Reference"
          - type: "null"
        Phase:
          $ref: "#/components/schemas/Phase"
        Reason:
          description: Why the task waits or failed. Otherwise empty.
          type: string
        RestartReason:
          description: Why the node last did so. Empty without restarts.
          type: string
        Restarts:
          description: How often its node has restarted the container in place.
          minimum: 0
          type: integer
        Service:
          type: string
        Since:
          description: The time of the last change of its state.
          format: date-time
          type: string
        Usage:
          anyOf:
          - $ref: "#/components/schemas/Usage"
          - type: "null"
      required:
      - ID
      - Name
      - Service
      - Node
      - Image
      - Phase
      - IsPrimary
      - Reason
      - HealthOutput
      - Restarts
      - RestartReason
      - Since
      - HasContainer
      - Usage
      type: object
    UpdateProgress:
      properties:
        Done:
          minimum: 0
          type: integer
        HasCanary:
          type: boolean
        Message:
          type: string
        State:
          enum:
          - updating
          - paused
          - completed
          - rollback_started
          - rollback_paused
          - rollback_completed
          type: string
      required:
      - State
      - Message
      - Done
      - HasCanary
      type: object
    UpdateResponse:
      properties:
        Warnings:
          description: "`null` if there are none, as in Docker."
          items:
            type: string
          type:
          - array
          - "null"
      required:
      - Warnings
      type: object
    Usage:
      description: CPU is in billionths of a core, and memory is in bytes.
      properties:
        CPU:
          minimum: 0
          type: integer
        Memory:
          minimum: 0
          type: integer
      required:
      - CPU
      - Memory
      type: object
    UsageSummary:
      properties:
        Samples:
          additionalProperties:
            maxItems: 4
            minItems: 4
            prefixItems:
            - minimum: 0
              type: integer
            - minimum: 0
              type: integer
            - format: double
              type: number
            - format: double
              type: number
            type: array
          description: CPU, memory, and requests and errors (5xx) per second, by their time in Unix seconds.
          type: object
        Step:
          description: In seconds.
          minimum: 0
          type: integer
      required:
      - Step
      - Samples
      type: object
    User:
      properties:
        CreatedAt:
          format: date-time
          type: string
        Credentials:
          items:
            $ref: "#/components/schemas/Credential"
          type: array
        ID:
          type: string
        Name:
          type: string
        Rights:
          $ref: "#/components/schemas/Rights"
        SSO:
          anyOf:
          - $ref: "#/components/schemas/SsoIdentity"
          - type: "null"
          description: Absent for a user that an admin has created.
        UpdatedAt:
          format: date-time
          type: string
        Version:
          $ref: "#/components/schemas/Version"
      required:
      - ID
      - Version
      - CreatedAt
      - UpdatedAt
      - Name
      - Rights
      - Credentials
      type: object
    UserCreate:
      description: The body of `POST /swarm/users/create`.
      properties:
        Credential:
          $ref: "#/components/schemas/CredentialRequest"
        Name:
          type: string
        Rights:
          $ref: "#/components/schemas/Rights"
      type: object
    Version:
      description: "The version of a stored object: the Raft log index of its last change.  A write names the version it read; a different stored one is a conflict (\"update out of sequence\")."
      properties:
        Index:
          description: Raft log index; zero means "never stored".
          minimum: 0
          type: integer
      type: object
    Violation:
      description: A part of a spec that a deployer may not use.
      properties:
        Field:
          description: The field in the API, such as `Mounts`.
          type: string
        Grant:
          anyOf:
          - $ref: "#/components/schemas/Grant"
          - type: "null"
          description: The grant that allows it. `null` if the spec must change.
        Message:
          type: string
        Object:
          description: For example `service shop_web`.
          type: string
      required:
      - Object
      - Field
      - Message
      - Grant
      type: object
    VolumeCopy:
      properties:
        Driver:
          type: string
        Labels:
          additionalProperties:
            type: string
          type: object
        Mountpoint:
          type: string
        Name:
          type: string
        Node:
          type: string
        NodeID:
          type: string
        Scope:
          type: string
        Services:
          items:
            type: string
          type: array
          uniqueItems: true
        Size:
          description: The bytes of all files.
          minimum: 0
          type:
          - integer
          - "null"
        State:
          description: Empty, `moving`, `incomplete`, `missing`, `lost`, `outdated`, `left behind`, `unreachable`, `kept copy` or `newer copy`. The last two may also be missing or unreachable.
          type: string
      required:
      - Name
      - Driver
      - Scope
      - Mountpoint
      - Labels
      - NodeID
      - Node
      - Size
      - Services
      - State
      type: object
    VolumeListing:
      properties:
        Volumes:
          items:
            $ref: "#/components/schemas/VolumeCopy"
          type: array
        Warnings:
          items:
            type: string
          type: array
      required:
      - Volumes
      - Warnings
      type: object
    VolumeMoveStatus:
      properties:
        CopiedBytes:
          description: Counts from zero again after an election.
          minimum: 0
          type: integer
        Error:
          type: string
        ID:
          type: string
        Phase:
          enum:
          - copying
          - preparing
          - stopping
          - finishing
          - cancelling
          - completed
          - failed
          type: string
        Restore:
          anyOf:
          - $ref: "#/components/schemas/VolumeRestoreStatus"
          - type: "null"
          description: Present if the files come from a backup.
        Source:
          description: A host name.
          type: string
        StartedAt:
          format: date-time
          type: string
        Target:
          description: A host name.
          type: string
        Volumes:
          items:
            type: string
          type: array
      required:
      - ID
      - Volumes
      - Source
      - Target
      - Phase
      - Error
      - CopiedBytes
      - StartedAt
      type: object
    VolumePage:
      properties:
        Rows:
          items:
            $ref: "#/components/schemas/VolumeRow"
          type: array
        SilentNodes:
          description: The nodes whose list is absent or incomplete.
          minimum: 0
          type: integer
        Total:
          description: The number of matching rows on all pages.
          minimum: 0
          type: integer
      required:
      - Total
      - Rows
      - SilentNodes
      type: object
    VolumeRestoreStatus:
      properties:
        TakenAt:
          description: The time of the backup.
          format: date-time
          type: string
        TotalBytes:
          minimum: 0
          type: integer
      required:
      - TakenAt
      - TotalBytes
      type: object
    VolumeRow:
      properties:
        Driver:
          type: string
        Name:
          type: string
        Node:
          $ref: "#/components/schemas/Reference"
        Stack:
          type: string
        State:
          description: "`null` if the cluster has no record of the volume on this node."
          enum:
          - current
          - moving
          - kept copy
          - newer copy
          - unreachable
          - lost
          - outdated
          - left behind
          - null
          type:
          - string
          - "null"
        UsedBy:
          properties:
            Rows:
              items:
                type: string
              type: array
            Total:
              description: The number of matching rows on all pages.
              minimum: 0
              type: integer
          required:
          - Total
          - Rows
          type: object
      required:
      - Name
      - Stack
      - Driver
      - Node
      - UsedBy
      - State
      type: object
    VolumeUse:
      description: The data of one slot in one local volume or writable bind.
      properties:
        Node:
          description: A host name.
          type: string
        Service:
          type: string
        Slot:
          description: Zero for a job.
          minimum: 0
          type: integer
        Sticky:
          description: Whether the slot waits for that node. Otherwise it may start elsewhere, without its data.
          type: boolean
        Unchecked:
          description: Whether the use counts only because the node has yet to report if the copy has files. Only the list for one node says so.
          type: boolean
        Volume:
          description: A name, or the path of a bind.
          type: string
      required:
      - Volume
      - Service
      - Slot
      - Node
      - Sticky
      type: object
    VolumeWarnings:
      properties:
        Warnings:
          description: Names the copies that may have writes which the current data lacks.
          items:
            type: string
          type: array
      required:
      - Warnings
      type: object
    WatchMessage:
      description: Sent at once for a new query, at most once a second for changes, and at least every five seconds.
      properties:
        Results:
          additionalProperties:
            $ref: "#/components/schemas/QueryResult"
          description: By query. The first result, and the one after an error, is never a patch.
          type: object
        Time:
          description: The clock of the manager.
          format: date-time
          type: string
      required:
      - Time
      - Results
      type: object
    WatchRequest:
      description: Sent by the client. It replaces all subscriptions. Each entry is `NAME?PARAMETERS`.
      properties:
        Queries:
          items:
            type: string
          type: array
          uniqueItems: true
      required:
      - Queries
      type: object
