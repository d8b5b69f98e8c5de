// Package week runs a shop and its hub for a week of simulated time. Brokers, engines, files,
// export, QUIC and ingest are the real ones; only the clock and the network are simulated.
//
//	go test ./test/faults/week            # short days and small logs
//	go test -v ./test/faults/week -full   # whole days and the default sizes
package week
