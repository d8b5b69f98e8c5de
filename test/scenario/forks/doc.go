// Package forks puts every reader of a stream through every event that forks the stream's history.
// It has only tests; see ../README.md.
package forks
