# Each loop runs its module twice. Only the first run may change the cluster.
- hosts: localhost
  gather_facts: false
  tasks:
    # The module reads the service of every task, so it fails if the list contains an attachment.
    - community.docker.docker_swarm_info: {nodes: true, services: true, tasks: true, tasks_filters: {desired-state: running}}
    - community.docker.docker_node: {hostname: h1, labels: {disk: fast}}
      <<: &twice
        loop: [true, false]
        register: result
        failed_when: result is failed or result.changed != item
    - community.docker.docker_network: {name: played, driver: overlay, attachable: true}
      <<: *twice
    - community.docker.docker_secret: {name: played, data: hidden}
      <<: *twice
    - community.docker.docker_swarm_service:
        name: played
        image: swarm-test/web:1
        replicas: 1
        env: {COLOUR: red}
        networks: [{name: played, aliases: [www]}]
        secrets: [{secret_name: played}]
        mounts: [{type: volume, source: played, target: /data}]
        publish: [{published_port: 18090, target_port: 8080}]
        placement: {constraints: [node.labels.disk==fast]}
        limits: {memory: 64M}
        update_config: {order: start-first}
      <<: *twice
    - community.docker.docker_swarm_service: {name: played, state: absent}
