package domain

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// checkedHeaders reach beyond their message's subject. Each has a use that [Peer.RefusesHeaders] must refuse: its
// value, and further headers.
var checkedHeaders = map[string][]string{
	"Nats-Rollup":          {"all"},
	"Nats-Schedule-Source": {"hr.pay"},
	"Nats-Schedule-Target": {"hr.pay"},
	"Nats-Scheduler":       {"hr.job", "Nats-Schedule-Next", "purge"},
	"Nats-Schedule-Next":   {"purge", "Nats-Scheduler", "hr.job"},

	"Nats-Expected-Last-Subject-Sequence-Subject": {"hr.pay"},
	"Nats-Expected-Subject-Messages":              {"1 hr.pay"},
}

// harmlessHeaders lists all others, without "Nats-", by the reason why they need no right.
var harmlessHeaders = map[string]string{
	"acts on its own message or subject":                   "TTL Incr Counter-Sources Marker-Reason Mqtt-Replaces Required-Api-Level Expected-Last-Subject-Sequence",
	"names no subject, only an ID that the sender chooses": "Msg-Id Batch-Id Batch-Sequence Batch-Commit",
	"reveals at most a stream's name or count":             "Expected-Stream Expected-Last-Sequence Expected-History",
	"hideLastID cleans the answer":                         "Expected-Last-Msg-Id",
	"acts on the schedule's target, which is checked":      "Schedule Schedule-TTL Schedule-Rollup Schedule-Time-Zone",
	"SignSchedule replaces it":                             "Schedule-Creator",
	"describes where its own message comes from":           "Stream-Source Copied-By Stream Subject Sequence Time-Stamp",
	"the server writes it for a reader":                    "Consumer-Stalled Last-Consumer Last-Sequence Last-Stream Mqtt-Reply Msg-Size Num-Pending Pending-Bytes Pending-Messages Pin-Id Wrong-Pin-Id Stream-Identity UpTo-Sequence",
}

// engineHeaders returns the headers that the engine's code names, each with one of its files.
func engineHeaders(t *testing.T) map[string]string {
	engine, found := os.DirFS("../../../internal/jetstream"), map[string]string{}
	header, comment := regexp.MustCompile(`Nats-[A-Za-z0-9-]*`), regexp.MustCompile(`// .*`)
	if err := fs.WalkDir(engine, ".", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(engine, file)
		for _, name := range header.FindAllString(comment.ReplaceAllString(string(source), ""), -1) {
			if !strings.HasSuffix(name, "-") { // not a prefix
				found[name] = file
			}
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return found
}

func TestEachHeaderIsCheckedOrHarmless(t *testing.T) {
	unlisted := engineHeaders(t)
	p, _ := open(t, plan.Settings{Live: []plan.Live{{Down: "open.>"}}})
	try := func(name string, use []string, wantRefusal bool) {
		if unlisted[name] == "" {
			t.Errorf("%s is listed twice, or the engine no longer has it", name)
		}
		delete(unlisted, name)
		m := &broker.LeafMsg{Subject: []byte("open.a"), Header: wire.WithHeader(nil, nil, slices.Concat([]string{name}, use)...)}
		if refused := p.RefusesHeaders(m); (refused != "") != wantRefusal {
			t.Errorf("%s %v: the refusal is %q", name, use, refused)
		}
	}
	for name, use := range checkedHeaders {
		try(name, use, true)
	}
	for _, names := range harmlessHeaders {
		for name := range strings.FieldsSeq(names) {
			try("Nats-"+name, []string{"hr.pay"}, false)
		}
	}
	for name, file := range unlisted {
		t.Errorf("%s has the header %s: check it in effects.go, or list why a peer may send it", file, name)
	}
}
