package main

import (
	"fmt"
	"io"
	"time"
)

// writeSignedFrom tells the operator how far back a sign-off reaches, unless that time is zero.
func writeSignedFrom(out io.Writer, prefix string, from time.Time, zone *time.Location) {
	if !from.IsZero() {
		fmt.Fprintf(out, "%sthe sign-off covers time from %s on\n", prefix, from.In(zone).Format(minuteLayout))
	}
}

// writeSignedSpan tells the operator what time a sign-off covers. A zero time leaves that end open.
func writeSignedSpan(out io.Writer, from, until time.Time, zone *time.Location) {
	start, end := "the beginning", "on"
	if !from.IsZero() {
		start = from.In(zone).Format(minuteLayout)
	}
	if !until.IsZero() {
		end = "to " + until.In(zone).Format(minuteLayout)
	}
	fmt.Fprintf(out, "the sign-off covers time from %s %s\n", start, end)
}
