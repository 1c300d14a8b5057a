# An image with Raftdeck, the libraries that it needs, the public certificate authorities, and nothing else. Build it in the root of the repository:
#   config/package/build-programs
#   docker build --tag raftdeck --file config/container/Dockerfile .
# BASE must be as new as the system on which the binaries were built.
ARG BASE=debian:stable-slim
FROM ${BASE} AS files
ARG AUTHORITIES=/etc/ssl/certs/ca-certificates.crt
RUN [ -e $AUTHORITIES ] || { apt-get update && apt-get install --yes --no-install-recommends ca-certificates; }
COPY target/release/raftdeck target/release/raftdeck-node /usr/local/bin/
RUN mkdir -p /image/backups /image/data /image/etc/raftdeck/certs /image/tmp && \
    cp --dereference --parents $AUTHORITIES /image && \
    ! ldd /usr/local/bin/raftdeck* | grep "not found" && \
    ldd /usr/local/bin/raftdeck* | grep -o '/[^ :]*' | sort -u | xargs cp --dereference --parents --target-directory /image

FROM scratch
COPY --from=files --chown=65532:65532 /image /
ENV RAFTDECK_CLUSTER=/etc/raftdeck/cluster.toml RAFTDECK_DATA=/data/node
USER 65532:65532
# The root is read-only, and `backup -` and `restore -` need room for a copy that may not fit the memory.
VOLUME /data /tmp
EXPOSE 7101 7201 7301
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["raftdeck-node", "health"]
ENTRYPOINT ["raftdeck-node"]
