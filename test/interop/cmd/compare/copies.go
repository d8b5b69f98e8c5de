package main

import (
	"cmp"
	"fmt"
	"regexp"
	"time"

	"petiole/internal/jetstream/api"
)

// copyTimeout bounds the wait for a copy. nats-server may pause for 10 s before it asks again.
const copyTimeout = 15 * time.Second

var (
	// copyConsumer matches the name that a server gives the consumer of a copy.
	copyConsumer = regexp.MustCompile(`JS_(MIRROR|SRC)_[\w-]+`)
	// originIdentity matches Nats-Stream-Source, whose last field differs between servers.
	originIdentity = regexp.MustCompile(`^(Nats-Stream-Source: S \d+ [^ ]+ [^ ]+ [^ ]+) \w{8}$`)
)

// awaitCopy waits until the copy has caught up with S. It returns why it has not, or "".
func (p *peer) awaitCopy() (string, error) {
	for end := time.Now().Add(copyTimeout); ; time.Sleep(pollInterval) {
		if why, err := p.copyLag(); why == "" || err != nil || time.Now().After(end) {
			return why, err
		}
	}
}

// copyLag returns what the copy still has to do, or "". The reported lag does not tell, because it
// is as old as the last delivery.
func (p *peer) copyLag() (string, error) {
	var c, s api.StreamInfo
	if err := p.ask("STREAM.INFO."+copyName, nil, &c); err != nil {
		return "", err
	}
	if err := p.ask("STREAM.INFO.S", nil, &s); err != nil {
		return "", err
	}
	for i, src := range c.Config.Origins() {
		state, through := c.Mirror, c.State.LastSeq
		if i < len(c.Sources) {
			state, through = c.Sources[i], c.Sources[i].Seq
		}
		if state == nil || state.Active < 0 {
			return "has not heard from its origin", nil
		}
		filters := src.Filters()
		if filters == nil {
			filters = []string{">"}
		}
		from := cmp.Or(src.OptStartSeq, 1)
		if s.Config.Retention == api.LimitsPolicy { // other origins must also have removed what was copied
			from = max(from, through+1)
		}
		for _, filter := range filters {
			if m := p.request("STREAM.MSG.GET.S", object{"seq": from, "next_by_subj": filter}).part("message"); m != nil {
				return fmt.Sprint("has not taken message ", m["seq"]), nil
			}
		}
	}
	return "", nil
}
