# Shortcuts; CONTRIBUTING.md explains them.
VERSION ?= $(shell sed -n 's/^var Version = "\(.*\)"/\1/p' node/version.go)

.PHONY: build test lint check manual packages

build:
	CGO_ENABLED=0 go build -o bin/ ./cmd/...

# The tests beside the product's code, and a shop's week with an outage. `go test ./...` adds all of test/.
test:
	GOGC=400 go test -vet=off -exec 'env -u GOGC' $$(go list ./... | grep -v ^petiole/test/) ./test/scenario/week

lint:
	.ci/run vet lint

check:
	.ci/run

manual:
	PETIOLE_UPDATE=1 go test -count=1 -run '^TestManualHas' ./cmd/hub ./internal/base/health ./node/ops/web/metrics
	PETIOLE_UPDATE=1 go test -count=1 -run '^TestManualHas' ./cmd/edge # its page links to the hub's
	PETIOLE_UPDATE=1 go test -C test/interop -count=1 -run '^TestManualHas' ./till

packages:
	go run -C packaging . -version $(VERSION) -out "$(CURDIR)/bin/packages"
