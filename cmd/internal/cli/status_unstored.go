package cli

import (
	"fmt"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/fleet"
	"petiole/internal/fleet/unstored"
	"petiole/internal/nats/access/accounts"
)

// shownUnstored is how many entries a status prints. Its JSON has all.
const shownUnstored = 10

// UnstoredLines describes the messages that no stream has stored. Local MQTT traffic is ordinary, so it comes last.
func UnstoredLines(entries []unstored.Entry, now time.Time) (lines []string) {
	var local []string
	for _, e := range entries {
		if e.Cause == unstored.NoStream {
			local = append(local, unstoredText(e, now))
		} else {
			lines = append(lines, unstoredText(e, now))
		}
	}
	lines = append(lines, local...)
	if more := len(lines) - shownUnstored; more > 1 {
		return append(lines[:shownUnstored], fmt.Sprintf("and %d more subjects, which --json lists", more))
	}
	return lines
}

func unstoredText(e unstored.Entry, now time.Time) string {
	text := fleet.Count{Msgs: e.Msgs, Unknown: e.Uncounted > 0}.String()
	if e.Acknowledged {
		text += " acknowledged"
	} else {
		text += " refused"
	}
	if e.Subject != "" {
		text += " on " + accounts.Label(e.Account, e.Subject)
	}
	text += fmt.Sprintf(": %s; first %s ago, last %s ago", e.Cause.Text(), fleet.Span(now.Sub(e.First)), fleet.Span(now.Sub(e.Last)))
	if e.Client != "" {
		text += " from " + e.Client
	}
	return escape.Line(text)
}
