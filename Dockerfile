# An image with the layout of etcd's. After scripts/vendor.sh it builds with --network=none.
# The image of scripts/release.sh has the same layout, and profile-guided optimization too.

FROM golang:1.27-bookworm AS etcdctl
WORKDIR /src
COPY tests/go/tools .
RUN CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o /etcdctl go.etcd.io/etcd/etcdctl/v3

FROM rust:1.100.1-bookworm AS build
WORKDIR /src
COPY . .
RUN if [ -d vendor ]; then set -- --offline --config vendor/config.toml; fi; cargo build --profile dist --locked "$@"
COPY --from=etcdctl /etcdctl /etcdctl
RUN packaging/rootfs.sh target/dist /etcdctl /rootfs

FROM scratch
COPY --from=build /rootfs /
ENV PATH=/usr/local/bin
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
