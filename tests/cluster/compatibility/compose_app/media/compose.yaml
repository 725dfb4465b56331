services:
  media:
    image: swarm-test/web:1
    environment:
      SHOP_ALBUM: ${ALBUM:-none}
    ports: ["8081:8080", "127.0.0.1:8082:8080"]
    volumes:
      - /srv/photos:/www/photos
      - /srv/thumbnails:/thumbnails
