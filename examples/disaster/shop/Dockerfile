FROM swarm-example/sqlite:1
COPY . /www/cgi-bin/
CMD ["sh", "/www/cgi-bin/start.sh"]
