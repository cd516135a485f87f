# An image of one node, compiled from this tree. From the root of the repository:
#
#   docker build --file scripts/packaging/Dockerfile --tag pontoon .

FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/target \
    cargo install --locked --path server --root /installed --target-dir /target

FROM debian:bookworm-slim
# The certificates verify S3 servers, and curl serves the health check.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates curl \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 999 pontoon \
    && useradd --uid 999 --gid pontoon --system --home-dir /var/lib/pontoon --shell /usr/sbin/nologin pontoon \
    && install -d -o pontoon -g pontoon -m 700 /var/lib/pontoon /var/backups/pontoon \
    && install -d /etc/pontoon /usr/share/doc/pontoon
COPY --from=build /installed/bin/pontoon /usr/local/bin/
COPY --chmod=755 scripts/packaging/pontoon-join /usr/local/bin/
COPY --chmod=644 scripts/packaging/container.toml /etc/pontoon/pontoon.toml
COPY --chmod=644 LICENSE NOTICE /usr/share/doc/pontoon/
COPY --chmod=644 server/console/dist/licenses.txt /usr/share/doc/pontoon/console-licenses.txt

USER 999:999
VOLUME /var/lib/pontoon
EXPOSE 5432 8080 26257
HEALTHCHECK --interval=5s --timeout=5s --start-period=60s \
    CMD ["curl", "--fail", "--silent", "--noproxy", "*", "http://127.0.0.1:8080/health"]
ENTRYPOINT ["pontoon"]
CMD ["start", "--config", "/etc/pontoon/pontoon.toml"]
