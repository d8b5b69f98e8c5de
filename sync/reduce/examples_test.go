package reduce

import (
	"fmt"
	"math"
	"os"
	"strings"
	"testing"
	"time"
)

// exampleDate is left out of the examples' times, and so are seconds that are 0.
const exampleDate = "2027-02-09T"

// examples returns the lines of each paragraph in testdata: a title, a rule, and any of these.
//
//	ARRIVAL SUBJECT OUTCOME PAYLOAD    a message, and how the ledger counts it
//	> TIME SUBJECT PAYLOAD [last SEQ]  the next result, and its Summary-Last
//	open N                             the messages in open windows
//	lacks FIELDS                       what fails the check at the end
//	edit, forget                       the rule closes its windows early, or forgets its last values
//	rule RULE                          the rule is replaced
func examples(t testing.TB) (list [][]string) {
	for _, name := range []string{"changes", "summaries", "tags", "formats"} {
		file, err := os.ReadFile("testdata/" + name + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		for paragraph := range strings.SplitSeq(strings.ReplaceAll(string(file), "\r", ""), "\n\n") {
			list = append(list, strings.Split(strings.TrimSpace(paragraph), "\n"))
		}
	}
	return list
}

// Each example runs in one batch, and again with a reload after every call.
func TestExamples(t *testing.T) {
	for _, lines := range examples(t) {
		t.Run(strings.TrimPrefix(lines[0], "# "), func(t *testing.T) {
			for _, reloads := range []bool{false, true} {
				p := player{newDriver(t, lines[1]), reloads}
				p.play(lines[2:])
			}
		})
	}
}

type player struct {
	*driver
	reloads bool
}

// repeat calls step until it returns false.
func (p player) repeat(step func(*Reducer) bool) {
	for more := true; more; {
		more = step(p.Reducer)
		if p.reloads && p.Dirty() {
			p.commit()
			p.restart()
		}
	}
}

func (p player) tick(now int64) { p.repeat(func(r *Reducer) bool { return r.CloseDue(now) }) }

func (p player) play(lines []string) {
	var want, lacks string
	for _, line := range lines {
		switch first, rest, _ := strings.Cut(line, " "); first {
		case ">":
			want += rest + "\n"
		case "lacks":
			lacks = rest
		case "open":
			if got := fmt.Sprint(p.Counts().Open); got != rest {
				p.t.Errorf("%s messages are open, want %s", got, rest)
			}
		case "edit":
			p.repeat((*Reducer).CloseEarly)
		case "rule":
			next := parse(p.t, rest)
			p.repeat(func(r *Reducer) bool { return r.PrepareEdit(next) })
			p.repeat(func(r *Reducer) bool { r.SetRule(next); return false })
		case "forget":
			p.repeat((*Reducer).ForgetLast)
		default:
			p.publish(strings.SplitN(line, " ", 4))
		}
	}
	p.tick(math.MaxInt64)
	p.commit()
	if got := p.transcript(); got != want || p.Unmatched() != lacks || p.Counts().Open > 0 {
		p.t.Errorf("got\n%swant\n%slacks %s; %+v", got, want, p.Unmatched(), p.Counts())
	}
}

func (p player) publish(words []string) {
	at, ok := ParseTime([]byte(words[0]), time.UTC)
	if !ok {
		at, _ = ParseTime([]byte(exampleDate+words[0]), time.UTC)
	}
	counted := func() uint64 {
		c := p.Counts()
		return map[string]uint64{"open": c.Open, "sent": c.Sent, "unchanged": c.Unchanged, "skipped": c.Skipped, "unreadable": c.Unreadable}[words[2]]
	}
	p.tick(at)
	before, total := counted(), p.Counts().Reduced()
	p.add(time.Duration(at-epoch), words[1], words[3])
	p.tick(at - int64(TickLag))
	if counted() != before+1 || p.Counts().Reduced() != total+1 {
		p.t.Errorf("after %s: %+v", words, p.Counts())
	}
}

func (p player) transcript() (text string) {
	seen := map[string]bool{}
	for _, m := range p.sent {
		id, last, hasLast := strings.Cut(strings.TrimSpace(string(m.Header)), "\r\n"+LastHeader+":")
		if summary := strings.HasPrefix(string(m.Data), `{"start"`); summary != IsSummary(m.Header) || summary && seen[id] {
			p.t.Errorf("%s has the header %q", m.Data, m.Header)
		}
		seen[id] = true
		text += fmt.Sprintf("%s %s %s", time.Unix(0, m.Time).UTC().Format(time.RFC3339Nano), m.Subject, m.Data)
		if hasLast {
			text += " last" + last
		}
		text += "\n"
	}
	return strings.NewReplacer(exampleDate, "", ":00Z", "").Replace(text)
}
