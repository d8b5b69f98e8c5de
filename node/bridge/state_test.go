package bridge

import (
	"errors"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/mqtt/packet"
)

// A script's steps are events, durations, and "well" or a word of the problem after "?".
func TestState(t *testing.T) {
	for name, script := range map[string]string{
		"never connected":             "4m59s well fail 1s ?connection",
		"a short outage":              "up 1h fail 4m59s well up 1h well",
		"a reload hides nothing":      "fail 4m reload 1m ?connection",
		"a backlog":                   "up queue 4m59s well 1s ?caught empty well",
		"steady traffic":              "up queue 4m catchup queue 4m well 1m ?caught",
		"slow across connections":     "up queue 3m fail up 2m ?caught",
		"slow after an outage":        "queue fail 10m up ?refused 1m ?quota",
		"a refusal":                   "up queue aside ?keeps fail ?keeps up ?keeps empty well queue well",
		"an outage outranks it":       "up queue aside 1m fail 5m ?connection",
		"two with one ID":             "up fail up fail up fail 5m up ?client_id 1m well",
		"a subscription":              "up lack ?misses fail up well",
		"another node":                "up unequal ?node equal well",
		"its own problem comes first": "up unequal lack ?misses",
		"standing by":                 "queue aside 10m peer well 1m dial well",
	} {
		now, waiting := time.Unix(0, 0), 0
		s := newState(now, false)
		for step := range strings.FieldsSeq(script) {
			switch step {
			case "up":
				s.connect(now, packet.V5, "")
			case "fail":
				s.disconnect(now, errors.New("refused"))
			case "reload":
				s.disconnect(now, nil)
			case "queue", "empty":
				waiting = map[string]int{"queue": 1}[step]
				s.observe(now, waiting)
			case "catchup":
				s.catchUp(now)
			case "aside":
				s.setAside(1, "this")
			case "lack":
				s.lack("a filter")
			case "unequal", "equal":
				s.compare(map[string]string{"unequal": "b"}[step])
			case "peer":
				s.assign(now, true, &fleet.Bridge{})
			case "dial":
				s.assign(now, false, nil)
			default:
				d, err := time.ParseDuration(step)
				now = now.Add(d)
				b := fleet.Bridge{Waiting: waiting}
				s.describe(now, &b)
				word, fails := strings.CutPrefix(step, "?")
				if err != nil && (fails && !strings.Contains(b.Problem, word) || !fails && b.Problem != "") {
					t.Errorf("%s: the problem is %q, want %s", name, b.Problem, step)
				}
			}
		}
	}
}

func TestDialect(t *testing.T) {
	for name, c := range map[string]struct {
		greetings []greeting
		want      string // each login's version, with "+" if another follows at once, and then the next one
	}{
		"a new broker":      {[]greeting{admitted, hungUp, hungUp, unsupported}, "5 5 5 5 5"},
		"a polite old one":  {[]greeting{unsupported, admitted, unsupported, admitted}, "5+ 3.1.1 5+ 3.1.1 5"},
		"a rude old one":    {[]greeting{hungUp, hungUp, admitted, hungUp, admitted}, "5+ 5+ 3.1.1+ 5+ 3.1.1 5"},
		"behind a balancer": {[]greeting{hungUp, hungUp, admitted, admitted}, "5+ 5+ 3.1.1+ 5 5"},
		"one that restarts": {[]greeting{hungUp, admitted}, "5+ 5 5"},
		"one that is away":  {[]greeting{hungUp, unreached, hungUp}, "5+ 5 5+ 5"},
		"no broker at all":  {[]greeting{hungUp, hungUp, hungUp, hungUp}, "5+ 5+ 3.1.1 5+ 5"},
		"an upgraded one":   {[]greeting{unsupported, admitted, admitted, hungUp}, "5+ 3.1.1 5 5 5"},
	} {
		var d dialect
		var got string
		for _, g := range c.greetings {
			got += d.version().String()
			if d.note(g) {
				got += "+"
			}
			got += " "
		}
		if got += d.version().String(); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// A script's steps name one of the messages a to e: "!" strikes it, "x" refuses it and "+" accepts it. want has those
// that are then refused, and in capitals those that go alone.
func TestRefusals(t *testing.T) {
	messages := []message{{1, "sale", 100}, {2, "sale", 120}, {3, "sale", 110}, {4, "sale", 50}, {5, "refund", 500}}
	for script, want := range map[string]string{
		"":                         "",
		"close":                    "ABCDE",
		"close +a +b":              "",
		"!a":                       "A",
		"!a +a":                    "",
		"!a !a":                    "a",
		"close !a !a +b":           "a",
		"!a !a !b !b":              "abc",
		"!a !a +c !b !b":           "ab",
		"xa xb":                    "ab",
		"xa pardon":                "",
		"!a !a !b !b pardon":       "AB",
		"!a !a !b !b pardon !a !b": "ab",
		"!a !a pardon +a pardon":   "",
	} {
		r := newRefusals()
		for step := range strings.FieldsSeq(script) {
			switch step {
			case "close":
				r.suspect(2)
			case "pardon":
				r.pardon()
			default:
				map[byte]func(message){'!': r.strike, 'x': r.refuse, '+': r.accept}[step[0]](messages[step[1]-'a'])
			}
		}
		var got string
		for i, m := range messages {
			if r.has(m) {
				got += string(rune('a' + i))
			} else if r.isolates(m) {
				got += string(rune('A' + i))
			}
		}
		if got != want {
			t.Errorf("%q: %q, want %q", script, got, want)
		}
	}
}

func TestPace(t *testing.T) {
	for name, c := range map[string]struct {
		taken, size int           // in the second before the refusal
		quiet       time.Duration // between those and the refusal
		later       time.Duration
		want        int // messages of that size in the second after that; 1000: no limit
	}{
		"after a refusal":       {taken: 100, want: 80},
		"a minute later":        {taken: 100, later: time.Minute, want: 160},
		"three minutes later":   {taken: 100, later: 3 * time.Minute, want: 1000},
		"a quota of bytes":      {taken: 10, size: 50_000, want: 8},
		"too few to be a quota": {taken: 4, want: 1000},
		"a quiet connection":    {taken: 100, quiet: time.Minute, want: 1000},
	} {
		var p pace
		now := time.Unix(1000, 0)
		for range c.taken {
			p.acknowledge(now, c.size)
		}
		sent := now.Add(c.quiet)
		now = sent.Add(time.Millisecond)
		p.refuse(now, sent)
		p.refuse(now, sent) // the same overrun
		if rested := p.next.Sub(now); rested != rest {
			t.Errorf("%s: it rests for %v", name, rested)
		}
		began, got := now.Add(max(c.later, rest)), 0
		for now = began; now.Sub(began) < time.Second && got < 1000; got++ {
			p.send(now, c.size)
			now = fleet.Later(now, p.next)
		}
		if got < c.want || got > c.want+c.want/20+1 {
			t.Errorf("%s: %d messages in a second, want %d", name, got, c.want)
		}
	}
}
