# Packs the static program and Debian's certificate authorities. The image has no shell. The tests do not build it.
# Put the four files of docs/server/operations.md#deployment into /etc/cerrojo, readable by user 65532. Then:
#
#   cargo xtask dist
#   docker build -f deploy/docker/Dockerfile -t localhost/cerrojo:0.2.0 .
#   docker run -p 7420:7420 --read-only --cap-drop ALL --stop-timeout 20 -v /etc/cerrojo:/etc/cerrojo:ro localhost/cerrojo:0.2.0
#
# Mount the folder, not each file: a container does not see that a mounted file is replaced.
# For the embedded store, add `-v cerrojo:/var/lib/cerrojo`.
FROM debian:stable-slim AS files
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates
COPY target/dist/cerrojo-*-linux.tar.gz /build/
WORKDIR /build
RUN mkdir unpacked state && tar -xzf cerrojo-*-linux.tar.gz --strip-components=1 -C unpacked

FROM scratch
COPY --from=files /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=files /build/unpacked/bin/cerrojo /usr/bin/cerrojo
COPY --from=files /build/unpacked/share/doc/cerrojo/NOTICES.txt /usr/share/doc/cerrojo/NOTICES.txt
# A new volume at this path gets its owner, for the store local:/var/lib/cerrojo/locks.
COPY --from=files --chown=65532:65532 /build/state /var/lib/cerrojo
USER 65532:65532
EXPOSE 7420
ENTRYPOINT ["/usr/bin/cerrojo"]
CMD ["serve", "--listen", "0.0.0.0:7420", \
  "--store-file", "/etc/cerrojo/store.url", "--tokens", "/etc/cerrojo/clients.toml", \
  "--tls-cert", "/etc/cerrojo/tls.crt", "--tls-key", "/etc/cerrojo/tls.key"]
