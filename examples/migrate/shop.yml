# Services without data. Docker Swarm and Swarm deploy this file unchanged.
version: "3.8"

services:
  # Docker's virtual IPs need IPVS, which some kernels lack.
  api:
    image: swarm-test/web:1
    healthcheck: {test: [CMD, wget, -q, --spider, "http://127.0.0.1:8080/"], interval: 2s, retries: 30}
    deploy: {replicas: 2, endpoint_mode: dnsrr}

  # Logs the result of each request, and completes the current one when it is stopped.
  caller:
    image: swarm-test/busybox:latest
    command:
      - sh
      - -c
      - |
        trap exit TERM
        failure=early
        while sleep 0.1; do
          if reply=$$(wget -q -O - http://api:8080/ 2>&1); then failure=lost; echo "served $$reply"; else echo "$$failure $$reply"; fi
        done
    logging:
      driver: syslog
      options: {syslog-address: "tcp://h1:5140", tag: caller}
    stop_grace_period: 1m
    deploy:
      update_config: {order: start-first}
      placement:
        constraints: [node.labels.zone==west]

  web:
    image: swarm-test/web:1
    ports: ["8080:8080", {target: 8080}]
    configs:
      - {source: page, target: /www/page.html}
    deploy: {mode: global}

  # The image has no shell and no cat.
  vault:
    image: swarm-test/httpd:latest
    command: [/httpd, -f, -h, /run/secrets]
    init: true
    secrets:
      - {source: key, mode: 0400}
    networks: [private]
    ports:
      - {target: 80, published: 8081, mode: host}
    deploy:
      placement:
        constraints: [node.labels.zone==west]

networks:
  default: {attachable: true}
  private:
    driver_opts: {encrypted: ""}

secrets:
  key: {external: true}

configs:
  page: {file: ./page.html}
