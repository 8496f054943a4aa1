# Build from the repository's root:
#
#     docker build --file packaging/container/Dockerfile --tag raft-kv .
FROM rust:1-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked && strip target/release/raft-kv
RUN packaging/container/make-root target/release/raft-kv /image

FROM scratch
COPY --from=build /image/ /
# A new named volume takes the owner of this directory.
COPY --from=build --chown=65532:65532 /image/var/lib/raft-kv /var/lib/raft-kv
USER 65532:65532
VOLUME /var/lib/raft-kv
EXPOSE 2379 2380
# With TLS or authentication, the check takes its settings from the ETCDCTL_* variables.
HEALTHCHECK --interval=10s --timeout=10s --start-period=5m CMD ["raft-kv", "endpoint", "health"]
ENTRYPOINT ["raft-kv"]
CMD ["server", "--data-dir=/var/lib/raft-kv/data", "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://localhost:2379"]
