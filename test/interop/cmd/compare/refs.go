package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// resolve returns v with its references replaced by their values on this server. A step uses a
// reference for a value that only the server knows, and that may differ between the two servers. A
// reference to something that does not exist becomes nil. The references are:
//
//	@last  @last-1  @last+1   the last sequence of stream S, with an optional offset
//	@subject                  the last sequence of the subject that the step publishes to
//	@time 3 -1                the time at which message 3 was stored, minus 1 ns
//	@now 60s                  the time one minute from now
//	@pin c0                   the ID of the client that consumer c0 has pinned
func (p *peer) resolve(v any, subject string) any {
	switch v := v.(type) {
	case string:
		if strings.HasPrefix(v, "@") {
			return p.reference(v, subject)
		}
	case object:
		out := make(object, len(v))
		for k, x := range v {
			if x = p.resolve(x, subject); x != nil || v[k] == nil {
				out[k] = x
			}
		}
		return out
	}
	return v
}

func (p *peer) reference(ref, subject string) any {
	f := strings.Fields(ref)
	number := func(i int) int64 {
		if i >= len(f) {
			return 0
		}
		n, _ := strconv.ParseInt(f[i], 10, 64)
		return n
	}
	switch f[0] {
	case "@last":
		return strconv.FormatUint(p.seen.last, 10)
	case "@last-1":
		return strconv.FormatUint(max(p.seen.last, 1)-1, 10)
	case "@last+1":
		return strconv.FormatUint(p.seen.last+1, 10)
	case "@subject":
		return strconv.FormatUint(p.seen.of[subject], 10)
	case "@time":
		if m, ok := p.seen.stored[place("S", uint64(number(1)))]; ok {
			return m.at.Add(time.Duration(number(2))).UTC()
		}
		return nil
	case "@now":
		d, err := time.ParseDuration(strings.Join(f[1:], ""))
		if err != nil {
			return ref
		}
		return time.Now().Add(d).UTC()
	case "@pin":
		p.mail.mu.Lock()
		defer p.mail.mu.Unlock()
		if id := p.mail.pins[strings.Join(f[1:], "")]; id != "" {
			return id
		}
		return nil
	}
	return fmt.Sprint(ref)
}
