# The image of Raftsman: one for servers, agents and the command line.
#
#   docker build -t raftsman -f deploy/Dockerfile .    compiles inside; needs nothing but docker (half an hour on two cores)
#   make images                                        packs what `make build` has compiled on this machine
#
# It is written for the classic builder too, which Debian's docker.io has.

# scripts/images.sh passes a newer Debian if the executable needs one.
ARG BASE=debian:bookworm-slim

# The base of both. Image pulls need the CA roots, and the Pod network needs nftables.
# Pods of deploy/docker-compose.yml run in a copy of this stage, so it also has
# perl and its big numbers, for deploy/examples/pi.yaml.
FROM $BASE AS base
RUN { [ -s /etc/ssl/certs/ca-certificates.crt ] && [ -x /usr/sbin/nft ] && perl -MMath::BigInt::GMP -Mbignum=bpi -e 1 2>/dev/null; } || { \
      apt-get update && \
      apt-get install --yes --no-install-recommends ca-certificates nftables perl libmath-bigint-gmp-perl && \
      rm -rf /var/lib/apt/lists/*; \
    }
ENTRYPOINT ["raftsman"]
CMD ["--help"]

# `make images`: the context is a directory with the executable.
FROM base AS packed
COPY --from=base / /opt/pod-root
COPY raftsman /usr/local/bin/

FROM rust:1.95-bookworm AS build
ENV RAFTSMAN_CACHE=/cache
WORKDIR /src
COPY . .
RUN make build

FROM base
COPY --from=base / /opt/pod-root
COPY --from=build /cache/target/release/raftsman /usr/local/bin/
