version: "3.8"
services:
  web:
    image: swarm-test/web:1
    deploy:
      replicas: 2
      labels:
        - traefik.enable=true
        - traefik.docker.network=wiki_default
        - traefik.http.services.wiki.loadbalancer.server.port=8080
        - traefik.http.services.wiki.loadbalancer.sticky.cookie.name=replica

        - traefik.http.routers.plain.rule=Host(`wiki.example.com`)
        - traefik.http.routers.plain.entrypoints=web
        - traefik.http.routers.plain.middlewares=to-https
        - traefik.http.middlewares.to-https.redirectscheme.scheme=https
        - traefik.http.middlewares.to-https.redirectscheme.permanent=true

        - traefik.http.routers.wiki.rule=Host(`wiki.example.com`)
        - traefik.http.routers.wiki.entrypoints=websecure
        - traefik.http.routers.wiki.tls.certresolver=any-name
        - traefik.http.routers.wiki.middlewares=hsts@docker
        - traefik.http.middlewares.hsts.headers.stsSeconds=600

        - traefik.http.routers.admin.rule=Host(`wiki.example.com`) && PathPrefix(`/admin`)
        - traefik.http.routers.admin.tls=true
        - traefik.http.routers.admin.middlewares=password@swarm,strip
        - traefik.http.middlewares.password.basicauth.users=admin:$$apr1$$q7Zk2mPa$$0FdGPFz2piM8sr8RKKeRp1
        - traefik.http.middlewares.strip.stripprefix.prefixes=/admin,/members

        - traefik.http.routers.members.rule=Host(`wiki.example.com`) && PathPrefix(`/members`)
        - traefik.http.routers.members.tls=true
        - traefik.http.routers.members.middlewares=sign-in,strip
        - traefik.http.middlewares.sign-in.forwardauth.address=http://accounts:8080/verify
        - traefik.http.middlewares.sign-in.forwardauth.authResponseHeaders=X-User

        - traefik.http.routers.office.rule=Host(`wiki.example.com`) && Path(`/office`)
        - traefik.http.routers.office.tls=true
        - traefik.http.routers.office.middlewares=office
        - traefik.http.middlewares.office.ipallowlist.sourcerange=203.0.113.0/24

        - traefik.http.routers.staff.rule=Host(`wiki.example.com`) && Path(`/staff`)
        - traefik.http.routers.staff.tls=true
        - traefik.http.routers.staff.middlewares=staff-only@file
