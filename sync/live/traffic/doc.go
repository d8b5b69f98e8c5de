// Package traffic has the nouns that all parts of a live link share: channels, entries, routes, reply
// tags and counters. It does no I/O.
package traffic
