# Build from the repository's root:
#
#     docker build --file packaging/container/Dockerfile --tag raft-kv .
#     docker build --file packaging/container/Dockerfile --target etcd --tag etcd .
FROM rust:1-bookworm AS build
WORKDIR /source
COPY . .
# Without llvm-tools the binary would be built without a profile.
RUN rustup component add llvm-tools
RUN cargo xtask binary && strip target/dist/raft-kv
RUN cargo xtask licences >target/licences
RUN packaging/container/make-root target/dist/raft-kv target/licences /image

FROM scratch AS base
COPY --from=build /image/ /
EXPOSE 2379 2380
# Adds the defaults that a member's variables and arguments leave open; see
# docs/reference/defaults.md.
ENTRYPOINT ["raft-kv-entrypoint"]

# Stands in for etcd's image, which runs as root in this folder, and has no volume and no health check.
FROM base AS etcd
COPY --from=build /image/var/etcd /var/lib/etcd
WORKDIR /var/lib/etcd

FROM base AS raft-kv
# A new named volume takes the owner of its directory. The second one is usual for etcd. The source
# is an empty folder.
COPY --from=build --chown=65532:65532 /image/var/etcd /var/lib/raft-kv
COPY --from=build --chown=65532:65532 /image/var/etcd /var/lib/etcd
USER 65532:65532
VOLUME /var/lib/raft-kv
# The check takes its settings from the ETCDCTL_* variables. If those have no credentials, the entry
# point adds the member's root password.
HEALTHCHECK --interval=10s --timeout=10s --start-period=5m CMD ["raft-kv-entrypoint", "endpoint", "health"]
