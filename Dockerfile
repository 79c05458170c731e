# An image with nothing but the program and its notices, to copy it into others, as examples/docker/Dockerfile does. First: make dist

FROM scratch
# BuildKit and Podman set TARGETARCH to the image's processor. Docker's classic builder does not, and needs PROCESSOR instead.
# There is no default, because it would put the wrong program into the image on some machines.
ARG TARGETARCH
ARG PROCESSOR=needs-build-arg-PROCESSOR-amd64-or-arm64
COPY target/image/${TARGETARCH:-$PROCESSOR}/ /
ENTRYPOINT ["/redlock-run"]
