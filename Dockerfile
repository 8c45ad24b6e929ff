# The three programs and the C libraries that they load, without a shell:  docker build --tag batchkv .
#
# With BuildKit or podman and no registry, IMAGE can have these files in /files:  docker build --build-arg FILES=IMAGE .
ARG FILES=build

FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked --bin batchkv-server --bin batchkv-client --bin batchkv-admin \
    && cd target/release && install -D -s -t /files/root/usr/local/bin batchkv-server batchkv-client batchkv-admin \
    && ldd /files/root/usr/local/bin/* | grep -o '\s/\S*' | sort -u | xargs cp --parents -t /files/root \
    && mkdir /files/data

FROM ${FILES} AS files

FROM scratch
COPY --from=files /files/root /
# A new volume takes over the owner of the directory that it covers. There is no VOLUME line: with it, a pod that lacks its volume
# would start, and lose its data when it ends.
COPY --from=files --chown=65532:65532 /files/data /data
ENV PATH=/usr/local/bin
USER 65532:65532
EXPOSE 8080 6379 26379 8088 50051 9180
HEALTHCHECK --interval=5s --timeout=5s CMD ["batchkv-admin", "status"]
ENTRYPOINT ["batchkv-server"]
CMD ["--listen", ":8080", "--resp-listen", ":6379", "--http-listen", ":8088", "--grpc-listen", ":50051", "--metrics-listen", ":9180", "--data-dir", "/data"]
