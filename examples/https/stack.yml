# docs/guides/https.md deploys this stack. No service publishes a port.
version: "3.8"
services:
  web:
    image: swarm-example/vote:1
    # A task gets requests only after this check has passed.
    healthcheck:
      test: ["CMD", "curl", "--fail", "--silent", "http://127.0.0.1/"]
      interval: 2s
      start_period: 1m
    deploy:
      replicas: 2
      update_config: {order: start-first}
      labels:
        swarm.route: www.example.com:80

  # This service has the labels that it would have behind Traefik.
  admin:
    image: swarm-example/vote:1
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.routers.site-admin.rule: Host(`www.example.com`) && PathPrefix(`/admin`)
        traefik.http.routers.site-admin.entrypoints: websecure
        traefik.http.routers.site-admin.tls.certresolver: letsencrypt
        traefik.http.routers.site-admin.middlewares: site-password,site-strip
        traefik.http.services.site-admin.loadbalancer.server.port: "80"
        traefik.http.middlewares.site-strip.stripprefix.prefixes: /admin
        # The password is "example". Make your own line with `htpasswd -nB admin`, and double each dollar sign.
        traefik.http.middlewares.site-password.basicauth.users: admin:$$apr1$$q7Zk2mPa$$0FdGPFz2piM8sr8RKKeRp1
