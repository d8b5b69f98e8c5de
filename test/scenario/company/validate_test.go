package company

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/test/scenario/script"
)

// syntax says how a step is written.
type syntax struct {
	params params
	needs  string // the step that chooses its activity, or ""
}

// grammar has the syntax of each verb that a history may have.
func grammar() map[string]syntax {
	all := map[string]syntax{"company": {params: companyParams}}
	add := func(verbs []verb, needs string) {
		for _, v := range verbs {
			if _, taken := all[v.name]; taken || strings.HasPrefix(v.name, "use-") {
				panic(fmt.Sprintf(`the verb %q exists twice, or begins with "use-": rename it`, v.name))
			}
			all[v.name] = syntax{v.params + pause, needs}
		}
	}
	add(new(company).verbs(), "")
	for _, k := range kinds {
		all["use-"+k.name] = syntax{params: k.options}
		add(k.make().verbs(), "use-"+k.name)
	}
	return all
}

// validate returns h without the steps and arguments that cannot be played, and an error that names them.
func validate(h script.History) (valid script.History, mistakes error) {
	head, _ := h.Find("company")
	head, _ = companyParams.validate(head, largest)
	l, all := layoutOf(companyParams.resolve(head, largest)), grammar()
	for _, step := range h {
		s, known := all[step.Verb]
		_, chosen := h.Find(s.needs)
		var err error
		switch {
		case !known:
			err = fmt.Errorf("there is no verb %q; there are: %v", step.Verb, slices.Sorted(maps.Keys(all)))
		case s.needs != "" && !chosen:
			err = fmt.Errorf("%q needs its activity: add the step %q", step.Verb, s.needs)
		default:
			step, err = s.params.validate(step, l)
			valid = append(valid, step)
		}
		mistakes = errors.Join(mistakes, err)
	}
	return valid, mistakes
}

// validate returns s without its wrong arguments, and an error that names them.
func (p params) validate(s script.Step, l layout) (valid script.Step, mistakes error) {
	choices := map[string][]string{}
	for field := range strings.FieldsSeq(string(p)) {
		key, text, _ := strings.Cut(field, "=")
		choices[key] = l.expand(text)
	}
	valid.Verb = s.Verb
	for _, a := range s.Args {
		switch list := choices[a.Key]; {
		case list == nil:
			mistakes = errors.Join(mistakes, fmt.Errorf("%q has no parameter %q; it has: %v", s.Verb, a.Key, slices.Sorted(maps.Keys(choices))))
		case !slices.Contains(list, a.Value) && !isAmount(a, list[0]):
			mistakes = errors.Join(mistakes, fmt.Errorf("%q cannot have %s=%s in this company; its choices are: %v",
				s.Verb, a.Key, a.Value, slices.Compact(slices.Sorted(slices.Values(list)))))
		default:
			valid.Args = append(valid.Args, a)
		}
	}
	return valid, mistakes
}

// enumerations are the parameters that take only the listed numbers.
var enumerations = []string{"nodes", "far", "shops", "qos", "version"}

// isAmount reports whether a is a number or a time, as its default is.
func isAmount(a script.Arg, byDefault string) bool {
	isNumber := func(s string) bool {
		_, err := strconv.ParseUint(s, 10, 31)
		return err == nil
	}
	isTime := func(s string) bool {
		_, err := time.ParseDuration(s)
		return err == nil
	}
	if isNumber(byDefault) {
		return isNumber(a.Value) && !slices.Contains(enumerations, a.Key)
	}
	return isTime(byDefault) && isTime(a.Value)
}

func TestValidate(t *testing.T) {
	for _, c := range []struct{ text, valid, mistake string }{
		{"use-sales\nsell count=7 then=50s", "use-sales\nsell count=7 then=50s", ""},
		{"company shops=2\ncut at=shop2", "company shops=2\ncut at=shop2", ""},
		{"cut at=shop2 for=1s", "cut for=1s", "cannot have at=shop2"},
		{"sell\ncut", "cut", `add the step "use-sales"`},
		{"use-sale\ncut", "cut", `no verb "use-sale"`},
		{"cut when=1s", "cut", `no parameter "when"`},
		{"crash power=true", "crash", "its choices are: [no yes]"},
		{"cut for=5", "cut", "cannot have for=5"},
		{"company shops=9", "company", "cannot have shops=9"},
	} {
		h, err := validate(must(script.Parse(c.text)))
		if h.String() != c.valid+"\n" || (err == nil) != (c.mistake == "") || !strings.Contains(fmt.Sprint(err), c.mistake) {
			t.Errorf("%q: got %q and %v, want %q and %q", c.text, h, err, c.valid, c.mistake)
		}
	}
	for seed := range uint64(200) {
		if _, err := validate(generate(seed, nil, "")); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
}
