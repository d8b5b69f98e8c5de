// Package api defines the JSON requests, responses and errors of the JetStream API ($JS.API.>).
// Names, error codes and error texts are the ones that NATS clients expect (ADR-1, ADR-28, ADR-31,
// ADR-43 and the API schema "io.nats.jetstream.api.v1"). The package contains no server logic.
package api
