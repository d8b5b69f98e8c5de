# golangci-lint v2 settings; the binary is pinned in .ci/lint/go.mod.
version: "2"

linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errname
    - errorlint
    - govet
    - ineffassign
    - misspell
    - nosprintfhostport
    - reassign
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
  settings:
    errorlint:
      # Which errors are wrapped is decided where they are made, and sentinels
      # that never leave a package may be compared.
      errorf: false
      comparison: false
    misspell:
      ignore-rules:
        - mosquitto # the MQTT broker
    staticcheck:
      checks: ["all", "-QF*", "-ST1000", "-ST1003", "-ST1016", "-ST1020", "-ST1021", "-ST1022"]
    errcheck:
      # Closing what was only read, and printing to a terminal, cannot lose
      # anything; what must be durable is synced and checked before.
      exclude-functions:
        - (io.Closer).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*os.File).Close
        - (net.Conn).SetDeadline
        - (net.Conn).SetReadDeadline
        - (net.Conn).SetWriteDeadline
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - os.Remove
        - os.RemoveAll
        # Deadlines and goodbyes on a connection that may be gone already.
        - (petiole/sync/transport.Lane).SetReadDeadline
        - (petiole/sync/transport.Lane).SetWriteDeadline
        - (petiole/sync/transport.ReceiveLane).SetReadDeadline
        - (*github.com/quic-go/quic-go.Conn).CloseWithError
    depguard:
      rules:
        edge-without-hub:
          # A few tests run a whole hub. No program links them.
          files: ["**/cmd/edge/**", "**/internal/**", "**/node/**", "**/storage/**", "**/sync/**", "!**/cmd/internal/**", "!**/internal/testkit/**", "!**/sync/live/mesh_test.go", "!**/node/ops/upgrader/*_test.go"]
          deny:
            - pkg: petiole/hub
              desc: the edge program never links the hub
        conf-only:
          files: ["$all", "!$test", "!**/test/peer/**"]
          deny:
            - pkg: github.com/nats-io/nats-server/v2/server
              desc: only the configuration language of nats-server is used
            - pkg: log$
              desc: log through log/slog
  exclusions:
    presets:
      - common-false-positives
      - std-error-handling
    rules:
      # A test that ignores the error of a clean-up cannot miss a defect by it.
      - path: _test\.go
        linters: [errcheck, bodyclose]

formatters:
  enable:
    - gofumpt
  settings:
    gofumpt:
      module-path: petiole

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
