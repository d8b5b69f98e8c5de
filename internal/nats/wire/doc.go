// Package wire implements the NATS client protocol: a parser for the operations that clients send,
// the protocol errors, and header blocks.
package wire
