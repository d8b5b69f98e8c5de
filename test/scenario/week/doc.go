// Package week runs a shop's edge and its hub for a week of simulated time. They are the shipped
// programs, on [petiole/test/scenario].
//
//	go test ./test/scenario/week            # short days and a small disk
//	go test -v ./test/scenario/week -full   # whole days
package week
