// Package regions tests that the edges of two clusters use each other's streams, as docs/reference/regions.md says.
package regions
