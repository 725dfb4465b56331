services:
  web:
    image: swarm-example/tomcat:1
    ports: ["9000:8080"]
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8080/"]
      interval: 2s
      timeout: 10s
      start_period: 10m
    deploy:
      replicas: 3
      labels: {swarm.route: "tomcat.example.com:8080"}
      update_config: {order: start-first, delay: 2s}
      resources:
        limits: {memory: 256M}
