# Shortcuts; CONTRIBUTING.md explains them.
VERSION ?= $(shell sed -n 's/^var Version = "\(.*\)"/\1/p' internal/app/version.go)

.PHONY: build test lint check packages

build:
	CGO_ENABLED=0 go build -o bin/ ./cmd/...

test:
	go test ./...

lint:
	.ci/run vet lint

check:
	.ci/run

packages:
	go run -C packaging . -version $(VERSION) -out "$(CURDIR)/bin/packages"
