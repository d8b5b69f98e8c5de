package main

import (
	"fmt"
	"io"
	"time"
)

// writeSignedFrom tells the operator how far back a signature reaches, unless that time is zero.
func writeSignedFrom(out io.Writer, prefix string, from time.Time, zone *time.Location) {
	if !from.IsZero() {
		fmt.Fprintf(out, "%sthe signature covers time from %s on\n", prefix, from.In(zone).Format(minuteLayout))
	}
}
