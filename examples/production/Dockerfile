# A tag can move, so the build fails until you fill in both digests, as sha256:… See README.md.
ARG GO_DIGEST=
ARG BASE_DIGEST=

FROM golang:1.26@${GO_DIGEST} AS build
WORKDIR /src
COPY . .
RUN CGO_ENABLED=0 go build -o /worker .

FROM gcr.io/distroless/static-debian12:nonroot@${BASE_DIGEST}
COPY --from=build /worker /worker
# No shell is in between, so the worker itself gets SIGTERM.
ENTRYPOINT ["/worker"]
