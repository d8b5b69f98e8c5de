package main

import (
	"cmp"
	"fmt"
	"regexp"
	"time"

	"petiole/internal/jetstream/api"
)

// copyTimeout is how long to wait for a mirror or source to catch up. nats-server may pause for 10
// s before it asks the origin stream again.
const copyTimeout = 15 * time.Second

var (
	// copyConsumer matches the name of the consumer that a server creates to feed a mirror or
	// source.
	copyConsumer = regexp.MustCompile(`JS_(MIRROR|SRC)_[\w-]+`)
	// originIdentity matches the header Nats-Stream-Source. Its submatch omits the last field,
	// which differs between the servers.
	originIdentity = regexp.MustCompile(`^(Nats-Stream-Source: S \d+ [^ ]+ [^ ]+ [^ ]+) \w{8}$`)
)

// awaitCopy waits until the stream that mirrors or sources the test stream S has caught up. It
// returns "" on success, and otherwise the reason why the stream is still behind.
func (p *peer) awaitCopy() (string, error) {
	for end := time.Now().Add(copyTimeout); ; time.Sleep(pollInterval) {
		if why, err := p.copyLag(); why == "" || err != nil || time.Now().After(end) {
			return why, err
		}
	}
}

// copyLag returns why the stream that mirrors or sources S has not caught up, or "" if it has. It
// does not use the lag that the server reports, because that is updated only when a message is
// delivered.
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
		if s.Config.Retention == api.LimitsPolicy { // with limits retention, copied messages stay in S, so look only after them; with other policies, S must also have removed them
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
