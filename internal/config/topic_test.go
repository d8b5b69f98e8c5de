package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func fileWith(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "test.conf")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestTopicsInFiles(t *testing.T) {
	const entries = `
		exports: [
			{ subjects: ["topic iotgateway", "topic a, b/+", "topic plant/+/t"], except: "topic plant/v1.0/#", to: KEP }
			{ subjects: "topic oven/#", to: OVEN, reduce: changes }
		]
		live: [{ up: "topic spBv1.0/#" }, { down: "topic Hall 1/door" }, { broadcast: "topic all/+" }]
	`
	const want = "[iotgateway,a,/20b.*,plant.*.t=KEP oven.>=OVEN] [plant.v1//0.>] [up spBv1//0.> up spBv1//0 down Hall/201.door broadcast all.*]"
	c, err := Load(fileWith(t, "jetstream { store_dir: store }"+entries+`link { deny: "topic HR 1/#" }`), Edge)
	file, warnings, fleetErr := LoadFleet(fileWith(t, `groups: [{ edges: ["*"]`+entries+"}]"))
	choices, choicesErr := ParseChoices(LinkFile, []byte(`link { deny: ["topic HR 1/#"] }`))
	if err != nil || fleetErr != nil || choicesErr != nil {
		t.Fatal(err, fleetErr, choicesErr)
	}
	p := file.Groups[0].Plan
	for _, got := range []string{fmt.Sprint(PlanOf(c.Exports).Exports, c.Exports[0].Except, c.Link.Live), fmt.Sprint(p.Exports, p.Exports[0].Except, p.Live)} {
		if got != want {
			t.Errorf("got %s", got)
		}
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0].What, `omits its parent "oven"`) {
		t.Errorf("the warnings are %v", warnings)
	}
	if got := fmt.Sprint(c.Link.Deny, choices.Deny); got != "[HR/201.> HR/201] [HR/201.> HR/201]" {
		t.Errorf("denied are %s", got)
	}
}

func TestBadTopicsInFiles(t *testing.T) {
	for text, want := range map[string]string{
		`exports: [{ subjects: "topic a/#/b", to: A }]`: "the whole last level",
		`live: [{ up: "topic $share/g/a" }]`:            "leave out $share",
		`link { deny: "topic " }`:                       "no MQTT topic filter",
	} {
		if _, err := Load(fileWith(t, text), Edge); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
