package fleetfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/plan"
)

func read(t *testing.T, text string) (File, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	f, warnings, err := Read(path)
	if len(warnings) > 0 {
		t.Errorf("warnings: %v", warnings)
	}
	return f, err
}

func TestSampleAsEditorsSaveIt(t *testing.T) {
	file, err := os.ReadFile("../../../configs/fleet.conf")
	if err != nil {
		t.Fatal(err)
	}
	sample := strings.Replace(string(file), "# account:", "account:", 1)
	want, err := read(t, sample)
	if err != nil || len(want.Groups) != 3 || want.Groups[0].Budget.Monthly != 100e6 || want.Groups[1].Live[1].Prefix != "{name}" {
		t.Fatalf("%+v, %v", want, err)
	}
	for name, text := range map[string]string{
		"Notepad":       "\ufeff" + strings.ReplaceAll(sample, "\n", "\r\n"),
		"tabs":          strings.ReplaceAll(sample, "  ", "\t"),
		"no final line": strings.TrimSpace(sample),
		"printed":       Format(want.Groups, 1),
	} {
		if got, err := read(t, text); err != nil || !registry.SameGroups(got.Groups, want.Groups) {
			t.Errorf("%s: %v\n%s", name, err, Format(got.Groups, 0))
		}
	}
	for n := range len(strings.TrimSpace(sample)) {
		if sample[n] == '\n' || sample[n] == '}' {
			if _, err := read(t, sample[:n]); err == nil {
				t.Errorf("a file that is cut after %q is accepted", sample[max(n-30, 0):n])
			}
		}
	}
}

func TestMistakesNameTheirLine(t *testing.T) {
	for group, want := range map[string]string{
		`edges: [a], exports: [A], exports: [B]`:        "f:2: exports: is set on line 2 too; write it once",
		`edges: [a], export: [A]`:                       `f:2: groups[0].export: unknown key; did you mean "exports"?`,
		"edges: [a], exports: [{ stream: \"A\"\u00a0}]": "f:2: the line has a no-break space",
		`exports: [A]`:                                                        "f:2: groups[0]: edges is missing",
		`edges: [“*”]`:                                                        "f:2: is enclosed in typographic quotes",
		"edges: [\"K\xf6ln\"]":                                                "f:2: holds characters that are not in UTF-8",
		`edges: [a], exports: [$sale]`:                                        "f:2: variable reference for 'sale'",
		`edges: [a], expect: "1h Mo-So"`:                                      "it has an unknown day",
		`edges: [a], link { monthly: 1,000MB }`:                               `f:2: a value with a point, a comma or a blank needs quotes; write monthly: "1000MB"`,
		`edges: [a], link { monthly: 1,000,000kB, manage: true }`:             `write monthly: "1000000kB"`,
		`edges: [a], link { monthly: 1,5GB }`:                                 `write monthly: "1,5GB"`,
		`edges: [a], imports: [{ stream: A, max_bytes: 1,000MB }]`:            "f:2: a number ends at its first comma",
		`edges: [a], imports: [{ max_bytes: 1,000MB, stream: A }]`:            "f:2: Parse error: a number ends at its first comma",
		`edges: [a], exports: [{ stream: A, origin }]`:                        "f:2: origin: has no value",
		"edges: [a], expect: \"1h\u00a0open\"":                                "has the invisible character U+00A0",
		`edges: [a], exports: [{ stream: A, schedule: "Mo-Fr 22:00-06:00" }]`: "it applies on every day",
		`edges: [a], link { deny: x }`:                                        "f:2: groups[0].link.deny: unknown key",
		`edges: [a], exports: [{ stream: A, account: B }]`:                    "f:2: groups[0]: an export has `account`",
		"edges: [a] }]\nexpect: \"1h\"\nothers: [{ edges: [b]":                "f:3: expect: is neither `groups` nor a variable in use",
	} {
		if _, err := read(t, "groups: [\n{ "+group+" }\n]\n"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", group, err, want)
		}
	}
}

// Release 0.7 applies these files, so they get no error.
func TestSlipsGetAWarning(t *testing.T) {
	for line, want := range map[string]string{
		"secrets:\u00a0keys":                     "f:2: secrets: has the invisible character U+00A0",
		"secrets:\u00a0\"keys\"":                 "f:2: secrets: has the invisible character U+00A0",
		`export_defaults { keep: "7d", origin }`: "f:2: origin: has no value",
		`hours: [{ edges: [a], zone: UTC, open: ["Mo-Su 08:00-13:00", "Mo-Su 15:00-18:00"] }]`: `f:2: hours[0]: "Mo-Su 08:00-13:00" has no effect`,
		`hours: [{ edges: [a], zone: UTC, open: "Dec 25 off; Mo-Sa 08:00-20:00" }]`:            "put special days after the usual week",
	} {
		path := filepath.Join(t.TempDir(), "f")
		if err := os.WriteFile(path, []byte("groups: []\n"+line+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, warnings, err := Read(path); err != nil || len(warnings) == 0 || !strings.Contains(warnings[0].String(), want) {
			t.Errorf("%s: %v, %v; want %s", line, warnings, err, want)
		}
	}
}

// A file's export_defaults still reach its exports, and `fleet show` then prints them there.
func TestExportDefaults(t *testing.T) {
	for export, want := range map[string]plan.ExportDefaults{
		`{ subjects: a, to: A }`:                            {Origin: true, Keep: "3d", DuplicateWindow: "1d"},
		`{ subjects: a, to: A, keep: "1d" }`:                {Origin: true, Keep: "1d", DuplicateWindow: "1d"},
		`{ subjects: a, to: A, Keep: none, origin: false }`: {Keep: plan.NoKeep, DuplicateWindow: "1d"},
		`{ subjects: a, to: A, duplicate_window: none }`:    {Origin: true, Keep: "3d", DuplicateWindow: plan.NoDuplicateWindow},
		`{ subjects: a, to: A, reduce: changes }`:           {Origin: true},
		`{ stream: A, keep: "7d" }`:                         {Origin: true, Keep: "7d"},
		`A`:                                                 {Origin: true},
		`KV_A`:                                              {},
		`{ stream: OBJ_A }`:                                 {},
	} {
		text := "groups: [{ edges: [a], exports: [" + export + "] }]\n" + `export_defaults { origin: true, keep: "3d", duplicate_window: "1d" }`
		for range 2 { // as written, and as printed
			f, err := read(t, text)
			if err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			x := f.Groups[0].Exports[0]
			if got := (plan.ExportDefaults{Origin: x.Origin, Keep: x.Keep, DuplicateWindow: x.DuplicateWindow}); got != want {
				t.Errorf("%s: %+v, want %+v", text, got, want)
			}
			text = Format(f.Groups, 0)
		}
	}
}

func TestVariableCalledExportDefaults(t *testing.T) {
	f, err := read(t, "export_defaults = { stream: A, origin: true }\ngroups: [{ edges: [a], exports: [$export_defaults, B] }]")
	if err != nil || !f.Groups[0].Exports[0].Origin || f.Groups[0].Exports[1].Origin {
		t.Errorf("%+v, %v", f, err)
	}
}

func TestMistakesInExportDefaults(t *testing.T) {
	for block, want := range map[string]string{"{ prefix: a }": "origin, keep, duplicate_window", "{ keep: long }": "a duration", "true": "a block"} {
		if _, err := read(t, "groups: []\nexport_defaults: "+block); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", block, err, want)
		}
	}
}

func TestHours(t *testing.T) {
	text := `holidays = ["Dec 25-26 off", "2027 Mar 29 off"]
groups: []
hours: [{ edges: ["*"], zone: "Europe/London", close: [SALES], open: ["Mo-Fr 08:00-13:00,14:00-20:00", $holidays] }]`
	want := []hours.Entry{{
		Edges: []string{"*"}, Zone: "Europe/London", Close: []string{"SALES"},
		Open: []string{"Mo-Fr 08:00-13:00,14:00-20:00", "Dec 25-26 off", "2027 Mar 29 off"},
	}}
	for range 2 { // as written, and as printed
		f, err := read(t, text)
		if err != nil || !registry.SameHours(f.Hours, want) {
			t.Fatalf("%s: %+v, %v", text, f, err)
		}
		text = Format(f.Groups, 0) + FormatHours(f.Hours)
	}
	if f, err := read(t, `hours = "1h 08:00-20:00"`+"\ngroups: [{ edges: [a], expect: $hours }]"); err != nil || f.Hours != nil {
		t.Errorf("a variable in use gives %+v, %v", f, err)
	}
	for entry, want := range map[string]string{
		`zone: UTC, open: "24/7"`:                             "f:2: hours[0]: edges is missing",
		`edges: [a], open: "24/7"`:                            "f:2: hours[0]: zone is missing",
		`edges: [a], zone: London, open: "24/7"`:              "names no time zone",
		`edges: [a], zone: UTC`:                               "f:2: hours[0]: it never opens",
		`edges: [a], zone: UTC, open: ["24/7", "PH off"]`:     `f:2: hours[0].open: "PH off": public holidays (PH) are not supported; write their dates`,
		`edges: [a], zone: UTC, open: "24/7", close: ["SA*"]`: "each by its name",
	} {
		if _, err := read(t, "groups: []\nhours: [{ "+entry+" }]\n"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", entry, err, want)
		}
	}
}
