package reshape

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestTopic(t *testing.T) {
	for _, c := range []struct{ filter, to, name, want, image string }{
		{"+/pos/#", "", "york/pos/sale", "york/pos/sale", "+/pos/#"},
		{"+/pos/#", "acme/{1}/{3...}", "york/pos/till/1", "acme/york/till/1", "acme/+/#"},
		{"+/pos/#", "acme/{1}/{3...}", "york/pos", "acme/york", "acme/+/#"},
		{"+/pos/+", "shop-{1}/{3}", "york/pos/{2}", "shop-york/{2}", "+/+"},
		{"+/pos/#", "{2...}", "york/pos/a", "pos/a", "pos/#"},
		{"+/pos/#", "all", "york/pos/a", "all", "all"},
	} {
		to := Topic(c.to)
		if err, got, image := to.Check(c.filter), to.Apply(c.name), to.Image(c.filter); err != nil || got != c.want || image != c.image {
			t.Errorf("%+v: %v, %q, %q", c, err, got, image)
		}
	}
	for to, want := range map[Topic]string{
		"a/+": "no wildcards", "{name}": "only placeholders", "{0}": "only placeholders", "{3}": "has level 3", "a/{4...}": "has level 4",
		"{3...}": "has level 3", "{2...}/a": "last level", "a{2...}": "last level", "{2...}/{2...}": "last level",
	} {
		if err := to.Check("+/pos/#"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", to, err, want)
		}
	}
}

var salePaths = []string{"total", "items.price", "tags", "till.id"}

func TestFields(t *testing.T) {
	for payload, want := range map[string]string{
		``:   ``,
		`{}`: `{}`,
		`{"customer":"Ann", "total": 2.50, "till":{"id":"{", "clerk":"Ann"}}`: `{"total":2.50,"till":{"id":"{"}}`,
		`{"items":[{"price":1,"for":"Ann"},"Ann",[{"price":2}]]}`:             `{"items":[{"price":1},null,[{"price":2}]]}`,
		`{"total":{"for":"Ann"},"items":"Ann","tags":["a",{"b":"Ann"},null]}`: `{"tags":["a",null,null]}`,
		`[{"total":1,"Total":"Ann"},"Ann"]`:                                   `[{"total":1},null]`,
		`{"\u0074otal":true,"till.id":"Ann"}`:                                 `{"total":true}`,

		`"Ann"`: `null`, `Ann`: `null`, `{"total":2,55}`: `null`, `{"total":1} Ann`: `null`, `{"total":1}{"total":"Ann"}`: `null`,
		`{"total":1,"total":"Ann"}`: `null`, `{"total":"Ann`: `null`, `[1}`: `null`, "{\"total\":\"\xff\"}": `null`,
	} {
		if got, ok := NewFields(salePaths).Apply([]byte(payload)); string(got) != want || ok == (want == "null") {
			t.Errorf("%s: got %s, %v; want %s", payload, got, ok, want)
		}
	}
}

func TestUnseenFields(t *testing.T) {
	f := NewFields(salePaths)
	f.Apply([]byte(`{"total":1,"items":[{"cost":1}],"till":{"id":{}}}`))
	if got := f.Unseen(); !slices.Equal(got, salePaths[1:]) {
		t.Errorf("got %q", got)
	}
}

// The result is JSON with named fields only, and so stays the same when it is selected again.
func FuzzFields(f *testing.F) {
	f.Add([]byte(`{"items":[{"price":1,"for":"Ann"},[2]],"total":"x","till":{"id":null}}`))
	f.Fuzz(func(t *testing.T, payload []byte) {
		fields := NewFields(salePaths)
		kept, ok := fields.Apply(payload)
		again, _ := fields.Apply(kept)
		if !bytes.Equal(again, kept) || len(payload) > 0 && (!json.Valid(kept) || ok && !json.Valid(payload)) {
			t.Errorf("%q gives %q, and then %q", payload, kept, again)
		}
	})
}
