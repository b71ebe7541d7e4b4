# Traefik on each host, and one address for all of them. See "An address that survives" in failover.md.
services:
  traefik:
    image: traefik:v3.7
    restart: always
    command:
      - --providers.file.directory=/routes
      - --providers.providersThrottleDuration=200ms
      - --entrypoints.web.address=:80
    ports: ['80:80']
    volumes: ['/run/openebs/traefik:/routes:ro']
    networks: [proxy]
  keepalived:
    build:
      dockerfile_inline: |
        FROM debian:13-slim
        RUN apt-get update && apt-get install -y --no-install-recommends keepalived curl
    restart: always
    command: keepalived --dont-fork --log-console --vrrp --use-file /keepalived
    network_mode: host
    cap_add: [NET_ADMIN]
    tmpfs: [/run]
    configs: [keepalived]
configs:
  keepalived:
    content: |
      vrrp_script traefik {
        script "/usr/bin/curl --silent --max-time 2 --output /dev/null http://127.0.0.1/"
        timeout 3
        fall 2
      }
      vrrp_instance edge {
        interface eth0
        virtual_router_id 51
        nopreempt
        virtual_ipaddress {
          10.0.0.100/24
        }
        track_script {
          traefik
        }
      }
networks:
  proxy: { external: true }
