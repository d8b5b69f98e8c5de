package plan

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/rule"
	"petiole/internal/jetstream/exportdata"
)

// An export with a rule has two halves. The first ends inside the edge:
//
//	RAW_TEMPS ──"TEMPS/raw"──► rule ──► REDUCED_TEMPS ──► TEMPS at the hub
const (
	RawPrefix     = "RAW_"
	ReducedPrefix = "REDUCED_"
)

// maxRuleTarget keeps the derived names within the 128 bytes that a hub shows of an edge's names.
const maxRuleTarget = 120

// RawStream names the stream in which the edge captures the readings for the hub's stream to.
func RawStream(to string) string { return RawPrefix + to }

// ReducedStream names the edge's stream of the results for the hub's stream to.
func ReducedStream(to string) string { return ReducedPrefix + to }

// RawRow names the destination of the readings in holds and ledgers, such as "TEMPS/raw".
func RawRow(to string) string { return to + exportdata.RawSuffix }

// CutRawRow undoes [RawRow]. It returns any other name unchanged, and false.
func CutRawRow(row string) (to string, ok bool) { return strings.CutSuffix(row, exportdata.RawSuffix) }

// IsRawRow reports whether row is a result of [RawRow].
func IsRawRow(row string) bool { return strings.HasSuffix(row, exportdata.RawSuffix) }

// ParseRule returns a rule in canonical form, or "" for "none".
func ParseRule(text string) (string, error) {
	if strings.EqualFold(strings.TrimSpace(text), "none") {
		return "", nil
	}
	return rule.Canonical(text)
}

// Summarises reports whether a canonical rule sends summaries, and so no reading.
func Summarises(canonical string) bool { return strings.HasPrefix(canonical, "every=") }

// WithoutHold returns a canonical rule that counts no run time. It returns any text without "hold" unchanged.
func WithoutHold(canonical string) string {
	r, err := rule.Parse(canonical)
	if err != nil || r.Hold == 0 {
		return canonical
	}
	r.Hold = 0
	return r.String()
}

// Hold returns for how long a rule holds a value, or 0.
func Hold(canonical string) time.Duration {
	r, err := rule.Parse(canonical)
	if err != nil {
		return 0
	}
	return r.Hold
}

// HasRule reports whether one of the plan's exports has a rule.
func (p *Plan) HasRule() bool { return countRules(p.Exports) > 0 }

// RuleFor returns the rule of the export to the hub's stream to, or "".
func (p *Plan) RuleFor(to string) string {
	if i := slices.IndexFunc(p.Exports, func(x Export) bool { return x.To == to }); i >= 0 {
		return p.Exports[i].Reduce
	}
	return ""
}

// Reveals reports whether the rule next, or none, sends readings that the rule before withholds by
// its kind.
func Reveals(before, next string) bool {
	return before != "" && next == "" || Summarises(before) && !Summarises(next)
}

// RuleBypasses returns a warning for each other entry that may carry a rule's readings to the hub.
// Only the edge knows which subjects its streams have.
func (p *Plan) RuleBypasses() (warnings []string) {
	for _, x := range p.Exports {
		if x.RawTo != "" { // the readings are meant to reach the hub
			continue
		}
		warn := func(format string, entry fmt.Stringer) {
			warnings = append(warnings, fmt.Sprintf(format, entry, x)+"; remove it if they must stay at the edge")
		}
		for _, l := range p.Live {
			switch {
			case x.Reduce == "" || !l.IsUp():
			case x.Stream != "":
				warn("the entry %q still carries the readings of %q, if that stream has its subjects", l)
			case x.Set().Overlaps(subject.SetOf(l.Up)):
				warn("the entry %q still carries the readings of %q to subscribers at the hub", l)
			}
		}
		for _, y := range p.Exports {
			mayHaveReadings := x.Stream+y.Stream != "" && !HasKeys(y.Stream) && !p.SendsReceipts(y)
			if mayHaveReadings && Reveals(x.Reduce, y.Reduce) {
				warn("the export %q still sends the readings of %q, if the edge stores them in its stream", y)
			}
		}
	}
	return warnings
}

func countRules(exports []Export) (n int) {
	for i := range exports {
		if exports[i].Reduce != "" {
			n++
		}
	}
	return n
}

// CheckRule returns an error if the export's rule does not fit it, or if any rule forbids adding the
// export to the others.
func (x Export) CheckRule(others []Export) error {
	if err := x.checkRawTo(others); err != nil {
		return err
	}
	for _, o := range others {
		switch {
		case x.To == o.To && (x.Reduce != "" || o.Reduce != ""):
			return fmt.Errorf("the export %q goes to the same stream, and one of the two has a rule; give each a stream of its own at the hub", o)
		case x.owns(o.Stream):
			return errOwned(x, o.Stream)
		case o.owns(x.Stream):
			return errOwned(o, x.Stream)
		}
	}
	switch {
	case x.Reduce == "":
		return nil
	case countRules(others) >= rule.MaxRules:
		return fmt.Errorf("an edge has at most %d rules; use fewer, with wildcards", rule.MaxRules)
	}
	return x.validateRule()
}

func (x Export) validateRule() error {
	r, err := rule.Parse(x.Reduce)
	switch {
	case err != nil:
		return err
	case strings.ContainsFunc(x.Reduce, unicode.IsControl):
		return errors.New("its rule has control characters")
	case len(x.Subjects) > 1:
		return errors.New("a rule takes one subject pattern or one stream; use a wildcard, or give each pattern a stream of its own at the hub")
	case HasKeys(x.Stream), HasKeys(x.To), x.Set().Overlaps(subject.SetOf("$KV.>", "$O.>")):
		return errors.New("a rule cannot read or fill a bucket or an object store; export that without a rule")
	case len(x.To) > maxRuleTarget:
		return fmt.Errorf("with a rule, the name of the hub's stream has at most %d bytes; shorten it", maxRuleTarget)
	case x.owns(x.Stream):
		return errOwned(x, x.Stream)
	case len(x.Subjects) == 1:
		return r.CheckSubject(x.Subjects[0])
	}
	return nil
}

// owns reports whether the edge creates the stream for the export's rule.
func (x Export) owns(stream string) bool {
	return x.Reduce != "" && (stream == ReducedStream(x.To) || x.Stream == "" && stream == RawStream(x.To))
}

// errOwned refuses the export of a stream that belongs to the rule of x.
func errOwned(x Export, stream string) error {
	if stream == RawStream(x.To) {
		return fmt.Errorf("the rule of %q needs the edge's stream %s for itself; to recompute results from its readings, run `edge export try 'RULE' --stream %[2]s --show 100000 --json` at the edge", x, stream)
	}
	return errNameTaken(x, stream)
}

func errNameTaken(x Export, stream string) error {
	return fmt.Errorf("the rule of %q needs the edge's stream %s for itself; send its results to a stream of another name", x, stream)
}

// validateRules checks the rules of a plan whose entries are valid otherwise.
func (p *Plan) validateRules() error {
	for k, x := range p.Exports {
		if err := x.CheckRule(p.Exports[:k]); err != nil {
			return fmt.Errorf("export %.300q: %w", x, err)
		}
		for _, i := range p.Imports {
			if x.owns(i.Name()) {
				return errNameTaken(x, i.Name())
			}
		}
	}
	return nil
}

// RuleState says what an edge has done with one rule of its plan.
type RuleState int

// The states of a rule.
const (
	RuleMissing   RuleState = iota // the edge still runs a plan without it
	RuleApplied                    // the edge reduces by it, or by another rule of its kind
	RuleOverruled                  // the edge's own configuration has refused it
)

// RuleID identifies an export together with its exceptions and the kind of its rule.
func (x Export) RuleID() string {
	return HashOf(fmt.Append(nil, x.String(), Summarises(x.Reduce), strings.Join(x.Except, " ")))
}

// RuleStates returns the state of each rule, by [Export.RuleID], at an edge that runs the plan except
// for the refused parts. p may be nil.
func (p *Plan) RuleStates(refused []Refusal) map[string]RuleState {
	if p == nil {
		return nil
	}
	states := map[string]RuleState{}
	for _, x := range p.Exports {
		switch {
		case x.Reduce == "":
		case slices.ContainsFunc(refused, func(r Refusal) bool { return r.Entry == "export "+x.String() }):
			states[x.RuleID()] = RuleOverruled
		default:
			states[x.RuleID()] = RuleApplied
		}
	}
	return states
}

// Collected returns the settings for a replaced computer that still delivers. Its machines move to the new one, so
// it must neither count their run time nor miss them.
func (s ExportSettings) Collected() ExportSettings {
	s.Reduce, s.ExpectEach = WithoutHold(s.Reduce), s.ExpectEach.Suspended()
	return s
}
