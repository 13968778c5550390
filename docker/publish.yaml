# `make up PUBLISH=1` adds this file, so that applications on the host reach the cluster at fixed ports.
# The Redis servers have no password: every user of the host can then read and write all data.
services:
  redis:
    ports: ["127.0.0.1:6391:6379"]
  redis2:
    ports: ["127.0.0.1:6392:6379"]
  port:
    ports: ["127.0.0.1:6380:6380"]
