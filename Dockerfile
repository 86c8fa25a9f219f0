# An image with the layout of etcd's, like that of scripts/release.sh. The build trains the server with scripts/dist.sh.
# It skips that with --build-arg PGO=0, under emulation, and after scripts/vendor.sh, which allows --network=none.

FROM golang:1.27-bookworm AS etcdctl
WORKDIR /src
COPY tests/go/tools .
RUN CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o /etcdctl go.etcd.io/etcd/etcdctl/v3

FROM rust:1.100.1-bookworm AS build
# The training load is written in Go.
COPY --from=etcdctl /usr/local/go /usr/local/go
ENV PATH=$PATH:/usr/local/go/bin
WORKDIR /src
COPY . .
ARG PGO=1
ARG BUILDARCH
ARG TARGETARCH
RUN set -e; skip= offline=; \
    case $PGO in 0) skip="PGO is 0" ;; 1) ;; *) echo "PGO is '$PGO': use 0 or 1" >&2; exit 2 ;; esac; \
    if [ "$BUILDARCH" != "$TARGETARCH" ]; then skip="$TARGETARCH is emulated on $BUILDARCH"; fi; \
    if [ -d vendor ]; then skip="vendor/ exists" offline="--offline --config vendor/config.toml"; fi; \
    if [ -n "$skip" ]; then \
        echo "The training is skipped, because $skip. This server needs more CPU time than a trained one."; \
        cargo build --profile dist --locked $offline; \
        programs=target/dist; \
    else \
        apt-get update -qq; \
        apt-get install -y -qq --no-install-recommends valgrind; \
        programs=$(scripts/dist.sh); \
    fi; \
    ln -s "$programs" programs
COPY --from=etcdctl /etcdctl /etcdctl
RUN packaging/rootfs.sh programs /etcdctl /rootfs

FROM scratch
COPY --from=build /rootfs /
ENV PATH=/usr/local/bin
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]
