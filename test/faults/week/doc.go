// Package week runs a shop's edge and its hub for a week of simulated time. Only the clock and the
// network are simulated. Brokers, JetStream engines, files, exports and QUIC are the real ones.
//
//	go test ./test/faults/week            # short days and small logs
//	go test -v ./test/faults/week -full   # whole days and the default sizes
package week
