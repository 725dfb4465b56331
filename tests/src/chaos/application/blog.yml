services:
  web:
    image: $REGISTRY/blog:$RELEASE
    hostname: blog
    deploy:
      replicas: 2
      labels: {swarm.route: "blog.test:8080"}
