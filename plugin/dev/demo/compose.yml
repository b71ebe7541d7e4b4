# Two services share an openebs volume: one writes to it, the other reads from it.
services:
  writer:
    image: openebs/demo
    entrypoint: ['/bin/sh', '-c']
    command: ['while true; do date > /data/now.new && mv /data/now.new /data/now; sleep 1; done']
    network_mode: none
    labels: { openebs-demo: 'true' }
    volumes: ['shared:/data']
  reader:
    image: openebs/demo
    entrypoint: ['/bin/sh', '-c']
    command: ['while true; do [ ! -e /data/now ] || echo "read $$(cat /data/now)"; sleep 1; done']
    network_mode: none
    labels: { openebs-demo: 'true' }
    volumes: ['shared:/data']
volumes:
  shared:
    # Needs the tag, because Compose 1 compares this with the driver's name in the Docker engine.
    driver: openebs:latest
    driver_opts:
      size: 1G
