# Builds the CLI. To try it without publishing: goreleaser release --snapshot --clean
version: 2
project_name: claimonce

git:
  ignore_tags: ["*/*"] # These belong to the nested modules.

builds:
  - dir: cmd/claimonce
    env: [CGO_ENABLED=0, GOWORK=off] # Ignore go.work, to build with the same dependency versions as go install.
    goos: [linux, darwin, windows]
    goarch: [amd64, arm64]
    flags: [-trimpath]
    ldflags: ["-s -w -X main.version=v{{ .Version }}"]
    mod_timestamp: "{{ .CommitTimestamp }}"
    hooks:
      pre:
        - cmd: bash .ci/licenses.sh {{ .Os }} {{ .Arch }}

archives:
  - files:
      - LICENSE
      - {src: "dist/licenses/{{ .Os }}_{{ .Arch }}", dst: licenses}
    format_overrides:
      - {goos: windows, formats: [zip]}

changelog:
  disable: true # CHANGELOG.md is written by hand.

release:
  draft: true
  prerelease: auto
