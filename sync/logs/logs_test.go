package logs

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/fleet/invite"
	"petiole/storage/vfs"
)

func TestMask(t *testing.T) {
	token := (&invite.Token{URLs: []string{"quic://h:1"}, Pins: []string{"sha256:" + strings.Repeat("ab", 32)}}).String()
	m := newMasker([]string{"", "hub", `pa"ss wörd<`, "abcdefgh", "efghijkl"})
	for text, want := range map[string]string{
		`user pa"ss wörd<!`:                   "user #!",
		`got "pa\"ss wörd<"`:                  `got "#"`,
		`{"u":"pa\"ss wörd\u003c"}`:           `{"u":"#"}`,
		"xabcdefghijklx":                      "x#x",
		"the hubs of hub":                     "the hubs of #",
		`CONNECT {"user":"a","pass":"b \" c"`: `CONNECT {"user":"a","pass":#`,
		`"CONNECT {\"auth_token\":\"b\"}"`:    `"CONNECT {\"auth_token\":#`,
		"Password = two words":                "Password = #",
		"sent eyJ0eXAiOiJK.e30.c2ln twice":    "sent # twice",
		"join " + token:                       "join #",
		"GET wss://h/?key=1 failed":           "GET wss://h/?# failed",
		"via http://u:p@h":                    "via http://#@h",
		"hub://u:p/q@h":                       "#://#@h",
		"Bearer 0123456789":                   "Bearer #",
		"-----BEGIN PRIVATE KEY-----\nMIIE":   "-----BEGIN PRIVATE KEY-----#",
		"bypass: wrong password for sensor.7": "bypass: wrong password for sensor.7",
	} {
		if got := strings.ReplaceAll(m.mask(text), "[REDACTED]", "#"); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

func open(t *testing.T, dir string, secrets ...string) (*Recorder, *slog.Logger) {
	t.Helper()
	r := NewRecorder(Options{Store: dir, Disk: vfs.OSDisk, Version: "1.2.3"})
	t.Cleanup(func() { r.Close(nil) })
	if err := r.SetPolicy(&Policy{Share: true, Secrets: secrets}); err != nil {
		t.Fatal(err)
	}
	return r, slog.New(r.Handler())
}

func waiting(r *Recorder) (text string) {
	for _, e := range r.out.Waiting {
		text += r.view.Load().line(e).Text + "\n"
	}
	return text
}

func TestLines(t *testing.T) {
	const secret = "Zq7Zq7Zq7Zq7"
	r, log := open(t, "", secret)
	log.With("n", 1).WithGroup("g").Warn("m", "subject", "hr.pay", "raw", []byte(secret), "auth_token", 1234, "after", time.Second)
	log.Debug("payload")
	for strict, want := range map[bool]string{
		false: "m n=1 g.subject=hr.pay g.raw=[REDACTED] g.auth_token=[REDACTED] g.after=1s",
		true:  "m n=1 g.auth_token=[REDACTED] g.after=1s",
	} {
		r.SetPolicy(&Policy{Share: true, Strict: strict}) // the secret has left the configuration
		if got := r.page(r.view.Load(), Read{Lines: 9}).Lines; len(got) != 1 || got[0].Text != want {
			t.Errorf("strict %t: %v", strict, got)
		}
	}
	r.SetPolicy(&Policy{Share: true})
	for n := range 20 { // no cut leaves a part of a secret
		log.Info("m", "a", strings.Repeat("<", maxLine-n)+secret)
		log.Info("m", "a", "eyJ"+strings.Repeat("x", maxValue-n)+" "+secret)
		for _, e := range r.recent[len(r.recent)-2:] {
			if l := r.view.Load().line(e); strings.Contains(l.Text, "Zq") || len(l.Text) > maxLine {
				t.Fatal(l.Text)
			}
		}
	}
	for range 5000 {
		log.Info("m")
	}
	if r.recentSize > maxRecent || r.recent[0].Seq == 1 {
		t.Errorf("%d bytes in memory", r.recentSize)
	}
}

func TestOutboxOutlastsTheProcess(t *testing.T) {
	dir := t.TempDir()
	r, log := open(t, dir, "former")
	log.Warn("m", "user", "former")
	if err := NewRecorder(r.o).SetPolicy(&Policy{Share: true}); !errors.Is(err, vfs.ErrLocked) {
		t.Errorf("a second start: %v", err)
	}
	r.Close(errors.New("broken"))
	r.closeFiles() // Close does not wait for a slow disk
	r, _ = open(t, dir)
	if got := waiting(r); got != "m user=[REDACTED]\nthe program has ended with an error version=1.2.3 error=broken\n" {
		t.Error(got)
	}
	r.SetPolicy(&Policy{})
	r, _ = open(t, dir)
	if got := waiting(r); got != "" {
		t.Errorf("after a withdrawal: %s", got)
	}
	r.Close(nil)
	os.Truncate(filepath.Join(dir, Dir, outboxFile), 30)
	r, _ = open(t, dir)
	if got := waiting(r); !strings.Contains(got, "are lost") {
		t.Errorf("after damage: %s", got)
	}
}

// Each line of a flood is sent, counted or waiting. The limits hold, and leave room for what matters.
func TestFlood(t *testing.T) {
	for _, kinds := range []int{1, 500} {
		var o outbox
		var sent []expense
		logged, accounted, now := 0, 0, time.Unix(1e9, 0)
		step := func(e entry) []entry {
			now, logged = now.Add(time.Minute), logged+1
			o.add(e)
			batch, bytes := o.take(now, func(e entry) int { return e.size() }), BatchOverhead
			for _, e := range batch {
				accounted, bytes = accounted+1+e.Repeats+int(e.Missing), bytes+e.size()
			}
			if len(batch) > 0 {
				sent = append(sent, expense{Time: now, Bytes: bytes})
			}
			o.confirm(batch)
			return batch
		}
		for i := range 3 * 24 * 60 {
			step(newEntry(now, "WARN", fmt.Sprint(i%kinds), textAttr("i", fmt.Sprint(i))))
		}
		if got := step(newEntry(now, "WARN", "news")); kinds == 1 && len(got) == 0 {
			t.Error("one flood holds back another message")
		}
		if got := step(newEntry(now, "ERROR", "damage")); len(got) == 0 || got[len(got)-1].Text != "damage" {
			t.Errorf("%d floods hold back an error", kinds)
		}
		if got := step(entry{Fatal: "a", Stack: strings.Repeat("x", maxStack)}); len(got) == 0 || got[len(got)-1].Fatal == "" {
			t.Errorf("%d floods hold back a crash", kinds)
		}
		for i, first := range sent {
			sum := 0
			for _, x := range sent[i:] {
				if x.Time.Sub(first.Time) < day {
					sum += x.Bytes
				}
			}
			if sum > MaxDaily || first.Bytes > MaxBatch {
				t.Fatalf("%d bytes in a day, %d in a batch", sum, first.Bytes)
			}
		}
		for _, e := range o.Waiting {
			accounted += 1 + e.Repeats
		}
		if got := accounted + int(o.Dropped); got != logged {
			t.Errorf("%d of %d lines are accounted for", got, logged)
		}
	}
}

// A message that recurs all day leaves room for the first lines of others, also those of a lower rank.
func TestRepeatsLeaveRoomForNews(t *testing.T) {
	for _, level := range []string{"WARN", "ERROR"} {
		var o outbox
		now, size := time.Unix(1e9, 0), func(e entry) int { return e.size() }
		for i := range 2 * 24 * 60 {
			now = now.Add(time.Minute)
			o.add(newEntry(now, level, "till", textAttr("a", fmt.Sprint(i, strings.Repeat("x", 600)))))
			o.confirm(o.take(now, size))
			if i%30 > 0 {
				continue
			}
			probe := o.clone()
			probe.add(newEntry(now, "WARN", "news", textAttr("a", strings.Repeat("x", 600))))
			if got := probe.take(now, size); len(got) != 1 || got[0].Text != "news" {
				t.Fatalf("after %d minutes of %s: %v", i, level, got)
			}
		}
	}
}

func TestReadsTakeATenthOfTheMonth(t *testing.T) {
	const monthly = 10_000_000
	var o outbox
	read, began := 0, time.Unix(1e9, 0)
	for now := began; now.Sub(began) < 31*day; now = now.Add(time.Minute) {
		if o.chargeRead(now, MaxBatch, monthly) {
			read += MaxBatch
		}
	}
	if read > monthly/10 || read < monthly/11 {
		t.Errorf("%d bytes", read)
	}
}

func TestCrash(t *testing.T) {
	e := parseCrash(time.Now(), "1.2.3", `panic: hr.pay
	goroutine 1 [hr.pay]:

goroutine 7 gp=0xc0 m=0 [running]:
petiole/x.(*T).f(0x68722e706179, {0x1, ...})
	/src/x.go:12 +0x1d fp=0xc0
created by petiole/x.g in goroutine 1
	/src/x.go:5 +0x2

goroutine 2 [force gc (idle)]:
runtime.gopark(...)
	/go/proc.go:1

rax    0x68722e706179
`)
	want := "the program has crashed version=1.2.3\ngoroutine 7 [running]:\npetiole/x.(*T).f\n\t/src/x.go:12\ncreated by petiole/x.g\n\t/src/x.go:5"
	if got := (&view{strict: true}).line(e).Text; got != want {
		t.Error(got)
	}
	if got := CrashedVersion((&view{}).line(e)); got != "1.2.3" {
		t.Error(got)
	}
	if got := (&view{}).line(e).Text; !strings.Contains(got, `reason="panic: hr.pay`) {
		t.Error(got)
	}
}

// Only a failure with the same cause waits, even if warnings have filled the minute and the outbox.
func TestFatalEntries(t *testing.T) {
	var o outbox
	now, size := time.Unix(1e9, 0), func(e entry) int { return e.size() }
	flood := func() {
		for i := range 100 {
			o.add(newEntry(now, "WARN", fmt.Sprint(i), textAttr("a", strings.Repeat("x", 800))))
		}
	}
	flood()
	o.confirm(o.take(now, size))
	o.add(newEntry(now, "ERROR", "damage"))
	for i, c := range []struct {
		version, reason, function string
		sent                      bool
	}{
		{"1", "index 7 at 0xc0", "f", true},
		{"1", "index 8 at 0xd8", "f", false},
		{"1", "index 7 at 0xc0", "g", true},
		{"1", "nil map", "f", true},
		{"2", "nil map", "f", true},
	} {
		o.add(parseCrash(now, c.version, fmt.Sprintf("panic: %s\ngoroutine %d [running]:\nx.%s()\n\t/x.go:1\n", c.reason, i, c.function)))
		flood()
		batch := o.take(now, size)
		o.confirm(batch)
		if sent := len(batch) == 1 && batch[0].Fatal != "" && batch[0].Repeats == 0; sent != c.sent {
			t.Errorf("%v: %v", c, batch)
		}
	}
	if o.Waiting[0].Text != "damage" {
		t.Error("warnings have displaced an error")
	}
}

// unsyncedDisk counts the files that it writes.
type unsyncedDisk struct {
	vfs.Disk
	writes int
}

func (d *unsyncedDisk) WriteFile(name string, content []byte) error {
	d.writes++
	return os.WriteFile(name, content, 0o600)
}

// After a kill the next run finds each repeat, or says that it may not.
func TestRepeatsOutlastAKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &unsyncedDisk{Disk: vfs.OSDisk}
		r := NewRecorder(Options{Store: t.TempDir(), Disk: disk})
		defer r.Close(nil)
		r.SetPolicy(&Policy{Share: true})
		load := func(after time.Duration) []entry {
			time.Sleep(after)
			defer r.lockDisk()()
			return r.files.load().Waiting
		}
		const lines = 600
		for i := range lines {
			slog.New(r.Handler()).Warn("m")
			found := load(2 * saveSoon)
			if warned := len(found) == 2; warned && i < saveBurst || !warned && found[0].Repeats != i {
				t.Fatalf("after %d repeats: %v", i, found)
			}
		}
		if found := load(saveLate); len(found) != 1 || found[0].Repeats != lines-1 || disk.writes > 2*saveBurst {
			t.Errorf("%d writes have left %v", disk.writes, found)
		}
	})
}

func TestLinesBelongToOneHub(t *testing.T) {
	first := Policy{Share: true, Hub: Hub{"a", "b"}}
	for _, c := range []struct {
		then  Policy
		stays bool
	}{{Policy{Share: true, Hub: Hub{"b", "c"}}, true}, {Policy{Share: true, Hub: Hub{"c"}}, false}, {Policy{Hub: first.Hub}, false}} {
		for _, restart := range []bool{false, true} {
			r := NewRecorder(Options{Store: t.TempDir(), Disk: &unsyncedDisk{Disk: vfs.OSDisk}})
			r.SetPolicy(&first)
			slog.New(r.Handler()).Warn("m")
			if restart {
				r.Close(nil)
				r = NewRecorder(r.o)
			}
			r.SetPolicy(&c.then)
			r.SetPolicy(&Policy{Share: true, Hub: c.then.Hub})
			r.Close(nil)
			if got := waiting(r); (got != "") != c.stays || c.then.Hub.Differs(first.Hub) && len(r.recent) > 0 {
				t.Errorf("%+v, restart %t: %q, %v", c, restart, got, r.recent)
			}
		}
	}
}

func TestStrictLinesHaveNoAddress(t *testing.T) {
	for message, want := range map[string]string{
		"Listening for MQTT clients on mqtt://10.0.0.7:1883": "Listening for MQTT clients",
		"Starting http monitor on [::1]:8222":                "Starting http monitor",
		"this version is on trial":                           "this version is on trial",
	} {
		if got := (&view{strict: true}).line(newEntry(time.Now(), "INFO", message)).Text; got != want {
			t.Error(got)
		}
	}
}
