// Package transforms compares subject mappings with nats-server's. For random sources, destinations
// and subjects, both must accept the same mappings, give the same errors, and produce the same
// subjects.
package transforms

import (
	"bytes"
	"encoding/gob"
	"flag"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
	"petiole/test/faults/rig"
)

var (
	cases = flag.Int("cases", 300_000, "random mappings to try")
	seed  = flag.Uint64("seed", 1, "of the random mappings")
)

// generator makes random subject mappings, most of them valid or nearly so.
type generator struct{ *rand.Rand }

func (g generator) one(of ...string) string { return of[g.IntN(len(of))] }

func (g generator) source() string {
	n := 1 + g.IntN(4)
	tokens := make([]string, n)
	for i := range tokens {
		tokens[i] = g.one("*", "*", "*", "a", "foo", "12-34", "a*", "")
		if tokens[i] == "" && g.IntN(20) > 0 {
			tokens[i] = "b"
		}
	}
	if g.IntN(4) == 0 {
		tokens[n-1] = ">"
	}
	if g.IntN(60) == 0 {
		return ""
	}
	return strings.Join(tokens, ".")
}

func (g generator) blank() string {
	if g.IntN(12) == 0 {
		return g.one(" ", "  ", "\t")
	}
	return ""
}

func (g generator) number() string {
	if g.IntN(10) == 0 {
		return g.one("", "-1", "x", "0x1", "+1", "2147483647", "2147483648", "99999999999999999999", "1.5", "01")
	}
	return strconv.Itoa(g.IntN(6))
}

func (g generator) function() string {
	name := g.one("wildcard", "partition", "split", "splitFromLeft", "splitFromRight", "sliceFromLeft", "sliceFromRight", "left", "right", "random",
		"Wildcard", "Partition", "Split", "SplitFromLeft", "splitfromleft", "SplitFromright", "SliceFromLeft", "slicefromRight", "Left", "Right", "Random",
		"WILDCARD", "unheardOf", "")
	var args []string
	for range g.IntN(4) {
		args = append(args, g.blank()+g.number()+g.blank())
	}
	if strings.EqualFold(name, "split") && len(args) > 1 {
		args[len(args)-1] = g.one("-", "--", "3", "", " ", "- ", "*", ">", "(", "$")
	}
	opening, closing := g.blank()+"("+g.blank(), g.blank()+")"
	if g.IntN(30) == 0 {
		opening = ""
	}
	if g.IntN(30) == 0 {
		closing = g.one("", "))", ")x")
	}
	return g.one("{{", "{{", "{{", "{{", "{") + g.blank() + name + opening + strings.Join(args, ",") + closing + g.blank() + g.one("}}", "}}", "}}", "}}", "}")
}

func (g generator) destination(source string) string {
	var tokens []string
	for range 1 + g.IntN(3) {
		switch g.IntN(8) {
		case 0:
			tokens = append(tokens, g.one("a", "foo", "$JS", "$", "$x", "x$1", "{{}}", "{{", "a b", "", "*", ">"))
		case 1, 2:
			tokens = append(tokens, "$"+g.number())
		default:
			tokens = append(tokens, g.function())
		}
	}
	if strings.HasSuffix(source, ">") != (g.IntN(20) == 0) {
		tokens = append(tokens, ">")
	}
	if g.IntN(200) == 0 {
		return ""
	}
	return strings.Join(tokens, ".")
}

// subject returns a random subject that is made from the mapping's source by filling in its
// wildcards.
func (g generator) subject(source string) string {
	if source == "" {
		source = ">"
	}
	tokens := strings.Split(source, ".")
	for i, tok := range tokens {
		if tok == "*" || tok == ">" || g.IntN(15) == 0 {
			tokens[i] = g.one("a", "foo", "12345", "-a--b-", "--", "1-2-3-4", "x3y3", "é", "$1", "(")
		}
	}
	if strings.HasSuffix(source, ">") {
		for range g.IntN(3) {
			tokens = append(tokens, g.one("t", "uu"))
		}
	}
	return strings.Join(tokens, ".")
}

// refusedHereOnly matches the arguments of mapping functions that Petiole refuses and nats-server
// accepts: negative numbers, and an empty delimiter.
var refusedHereOnly = regexp.MustCompile(`\$-|[(,]\s*-\d|(?i:split)\s*\([^)]*,\s*\)`)

// question and answer are those of test/peer/mapper.
type (
	question struct{ Source, Destination, Subject string }
	answer   struct {
		To, Refusal     string
		Matches, Panics bool
	}
)

// askNatsServer maps the subjects with nats-server's code.
func askNatsServer(t *testing.T, questions []question) (answers []answer) {
	t.Helper()
	mapper, err := rig.Peer(t.Context(), "mapper")
	if err != nil {
		t.Fatal(err)
	}
	var in bytes.Buffer
	if err := gob.NewEncoder(&in).Encode(questions); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), mapper)
	cmd.Stdin, cmd.Stderr = &in, t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	if err := gob.NewDecoder(bytes.NewReader(out)).Decode(&answers); err != nil || len(answers) != len(questions) {
		t.Fatalf("%d answers to %d questions: %v", len(answers), len(questions), err)
	}
	return answers
}

func TestSameMappings(t *testing.T) {
	g := generator{rand.New(rand.NewPCG(*seed, 0))}
	var questions []question
	for range *cases {
		source := g.source()
		q := question{source, g.destination(source), g.subject(source)}
		if subject.Valid(q.Subject) && !subject.HasWildcard(q.Subject) {
			questions = append(questions, q)
		}
	}
	mapped, refused := 0, 0
	for i, want := range askNatsServer(t, questions) {
		if want.Panics {
			continue
		}
		source, destination, subj := questions[i].Source, questions[i].Destination, questions[i].Subject
		tr, err := transform.New(source, destination)
		if err != nil || want.Refusal != "" {
			refused++
			if refusedHereOnly.MatchString(destination) && err != nil {
				continue
			}
			// If a mapping has several mistakes, each implementation may report a different one. So
			// compare the error texts only for mappings that are too simple for that.
			one := subject.Valid(source) && strings.Count(strings.TrimSuffix(destination, ".>"), ".") == 0
			if err == nil || want.Refusal == "" || one && err.Error() != want.Refusal {
				t.Errorf("%q to %q: %v, nats-server: %v", source, destination, err, want.Refusal)
			}
			continue
		}
		if strings.Contains(strings.ToLower(destination), "random") {
			continue
		}
		got, ok := tr.Apply(subj)
		if !subject.Valid(want.To) { // skip the case if nats-server's result is not a valid subject, as when a token consists only of separators
			continue
		}
		if got != want.To || ok != want.Matches {
			t.Errorf("%q to %q: %q becomes %q (%v), with nats-server %q (%v)", source, destination, subj, got, ok, want.To, want.Matches)
		}
		mapped++
	}
	t.Logf("%d mapped, %d refused", mapped, refused)
	if mapped < *cases/20 || refused < *cases/20 {
		t.Errorf("%d mapped, %d refused: the cases are of one kind only", mapped, refused)
	}
}
