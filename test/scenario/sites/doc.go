// Package sites tests sites in simulated time: a plant's hub, or a shop's cluster, that has joined a head office.
package sites
