package main

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

const (
	fleetFile = "/etc/petiole/fleet.conf"
	// flagsPage is the one page that sets plans with flags.
	flagsPage = "reference/plans.md"
)

var (
	generatedPart = regexp.MustCompile(`(?s)<!-- generated.*?<!-- end -->`)
	// code matches a fenced block, an indented block, or a span.
	code = regexp.MustCompile("(?m)^```\\w*\n((?s:.*?))^```$|^\n((?:    .*\n)+)|`([^`\n]+)`")
	// planEntry matches an export, an import, a live entry or one of orders. It also matches the entries of hubEntry.
	planEntry = regexp.MustCompile(`\{ *(?:(?:subjects|to|bucket|up|down|broadcast): |stream: \w)(?:"[^"]*"|[^{}"])*\}`)
	// hubEntry matches a sink, or an entry of the hub's deliver.
	hubEntry     = regexp.MustCompile(`\b(?:postgres|directory|table):|stream:.*subjects:`)
	streamExport = regexp.MustCompile(`stream: \w+, to:`)
	liveEntry    = regexp.MustCompile(`\b(?:up|down|broadcast):`)
	groupSetting = regexp.MustCompile(`(?m)^(?:link \{ (?:manage|hub_api|rate|monthly):|(?:streams|publish|subscribe|read): \[|expect: ").*`)
	wholeGroup   = regexp.MustCompile(`\{\s*edges: \[`)
	planByFlags  = regexp.MustCompile(`(?m)^.*petiole-hub (?:edges set|invite) .*--(?:export|import|up|down|broadcast)\b.*`)
)

// Each example of a plan, on any page, applies to the fleet of the guide's first part.
func TestPlanExamples(t *testing.T) {
	if dir := os.Getenv(packagesHere); dir != "" {
		serveShell(t, dir)
		return
	}
	t.Parallel()
	text, err := os.ReadFile(guide)
	start, _, found := strings.Cut(string(text), "\n## Part 2")
	if err != nil || !found {
		t.Fatalf("found the guide's second part: %v, %v", found, err)
	}
	company := newCompany(t)
	reader := newReader(t, company.at)
	if err := reader.FollowText(t.Context(), start); err != nil {
		t.Fatal(err)
	}
	hub := company.at("at the hub")
	base := hub.must(t, "cat "+fleetFile)
	examples := 0
	for _, s := range snippets(t) {
		script := s.script(t, base)
		if script == "" {
			continue
		}
		examples++
		if r := hub.run(t, "set -e\n"+script+"\npetiole-hub fleet diff /tmp/example.conf"); r.Error != "" {
			t.Errorf("%s:\n%s\n%s: %s", s.page, script, r.Error, r.Output)
		}
		if err := reader.FollowText(t.Context(), "<!-- at the hub: petiole-hub edges show leeds | grep -x 'plan applied' -->"); err != nil {
			t.Fatalf("%s:\n%s\n%s", s.page, s.text, hub.must(t, "petiole-hub edges show leeds"))
		}
		hub.must(t, "petiole-hub fleet apply --yes --force --overwrite "+fleetFile)
	}
	t.Logf("applied %d examples", examples)
	if examples < 40 {
		t.Error("the patterns miss examples")
	}
}

// snippet is a piece of code in the manual.
type snippet struct{ page, text string }

// snippets returns the code of all pages, except for their generated parts.
func snippets(t *testing.T) (list []snippet) {
	t.Helper()
	docs := os.DirFS("../docs")
	err := fs.WalkDir(docs, ".", func(page string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(page) != ".md" {
			return err
		}
		text, err := fs.ReadFile(docs, page)
		for _, m := range code.FindAllStringSubmatch(generatedPart.ReplaceAllString(string(text), ""), -1) {
			list = append(list, snippet{page, m[1] + strings.ReplaceAll("\n"+m[2], "\n    ", "\n") + m[3]})
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// script returns the commands that write the example to /tmp/example.conf and apply it, or "" if s has no plan.
func (s snippet) script(t *testing.T, base string) string {
	t.Helper()
	const apply = "\npetiole-hub fleet apply /tmp/example.conf"
	if commands := planByFlags.FindAllString(s.text, -1); commands != nil {
		if s.page != flagsPage {
			t.Errorf("%s: use the fleet file instead of %s", s.page, commands[0])
			return ""
		}
		// Unlike a reader, the test ends an export before the shop has reported it.
		forced := strings.ReplaceAll(strings.Join(commands, "\n"), "--remove", "--remove --force")
		return forced + "\npetiole-hub fleet show >/tmp/example.conf" + apply
	}
	file, replaces := s.mergeInto(base)
	if file == base {
		return ""
	}
	script := "cat >/tmp/example.conf <<'END'\n" + file + "\nEND" + apply
	switch {
	case replaces:
		script += " --yes --force"
	case streamExport.MatchString(s.text): // the guide's shop lacks that stream
		script += " --yes"
	}
	return script
}

// mergeInto edits the guide's fleet file as a reader would. It reports whether the example replaces entries of the guide.
func (s snippet) mergeInto(file string) (_ string, replaces bool) {
	insert := func(after, text string) { file = strings.Replace(file, after+"\n", after+"\n"+text+"\n", 1) }
	if strings.Contains(s.text, "hours: [") {
		return file + "\n" + s.text, false
	}
	if wholeGroup.MatchString(s.text) {
		if strings.Contains(s.text, "groups: [") {
			return s.text, true
		}
		insert("groups: [", s.text)
		return file, true
	}
	for _, setting := range groupSetting.FindAllString(s.text, -1) {
		insert(`edges: ["*"]`, setting)
	}
	guides := planEntry.FindAllString(file, -1)
	for _, e := range planEntry.FindAllString(s.text, -1) {
		if hubEntry.MatchString(e) {
			continue
		}
		for _, old := range guides {
			for _, name := range []string{`"pos.>"`, "to: SALES", ": PRICES"} {
				if strings.Contains(old, name) && strings.Contains(e, name) {
					file, replaces = strings.Replace(file, " "+old, "", 1), true
				}
			}
		}
		switch {
		case strings.Contains(s.text, "orders: ["):
			insert(`edges: ["*"]`, "orders: ["+e+"]")
		case liveEntry.MatchString(e):
			insert("live: [", e)
		case strings.Contains(e, " to: "):
			insert("exports: [", e)
		default:
			insert("imports: [", e)
		}
	}
	return file, replaces
}
