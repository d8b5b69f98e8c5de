package launcher

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
)

// maxCrashes is how often in a row a confirmed release may die at its start. Then the installed
// program serves, so that the hub can send another release.
const maxCrashes = 5

// starts counts the starts of a confirmed release that have neither lasted nor ended in order.
type starts struct {
	Release string `json:"release"`
	Boot    string `json:"boot"` // a power cut is no crash, and a reboot tries the release again
	Count   int    `json:"count"`
}

// loadStarts returns an error if the launcher has given the release up.
func (s Store) loadStarts(r Release, boot string) (n starts, _ error) {
	if s.readRecord(s.Path(startsFile), &n) != nil || n.Release != r.Name() || n.Boot != boot {
		n = starts{Release: r.Name(), Boot: boot}
	}
	if n.Count > maxCrashes {
		return n, fmt.Errorf("release %s has crashed at %d starts in a row; upgrade the edge again", r.Version, maxCrashes)
	}
	return n, nil
}

// GaveUp returns why the launcher no longer starts a confirmed release. Otherwise the reason is zero.
func (s Store) GaveUp(r Release, boot string) Reason {
	if _, err := s.loadStarts(r, boot); err == nil {
		return Reason{}
	}
	return Reason{Phrase: fmt.Sprintf("it was confirmed, but then crashed at %d starts in a row", maxCrashes)}
}

// CountStart counts a start of a confirmed release. It returns an error if that must not start again.
func (s Store) CountStart(r Release, boot string) error {
	n, _ := s.loadStarts(r, boot)
	n.Count++
	_ = s.writeRecord(s.Path(startsFile), n) // a full disk must not cause a downgrade
	_, err := s.loadStarts(r, boot)
	return err
}

// ForgetStarts records that the server's start was no crash.
func (p *Process) ForgetStarts() {
	if p.Obstacle(p.store.Root) == "" {
		_ = p.store.FS.Remove(p.store.Path(startsFile)) // there may be none
	}
}

// crashes lists when a confirmed release was found to have crashed.
type crashes struct {
	Version string      `json:"version"`
	Times   []time.Time `json:"times"`
}

// maxCrashTimes bounds [crashes.Times].
const maxCrashTimes = 100

// BeginRun records that a confirmed release serves, until [Process.EndRun]. It returns how many of its
// runs within a day had no such end. A power cut is no crash. The caller holds the store's lock.
func (p *Process) BeginRun(now time.Time) int {
	var past crashes
	if p.store.readRecord(p.store.Path(crashesFile), &past) != nil || past.Version != p.version {
		past = crashes{Version: p.version}
	}
	past.Times = slices.DeleteFunc(past.Times, func(t time.Time) bool { return now.Sub(t).Abs() >= 24*time.Hour })
	var last string
	run := p.version + " " + p.Boot()
	if p.store.readRecord(p.store.Path(runningFile), &last) == nil && last == run {
		past.Times = append(past.Times[max(len(past.Times)+1-maxCrashTimes, 0):], now)
		_ = p.store.writeRecord(p.store.Path(crashesFile), past) // a full disk loses only the count
	} else {
		_ = p.store.writeRecord(p.store.Path(runningFile), run)
	}
	p.running.Store(true)
	return len(past.Times)
}

// EndRun records an orderly end. It leaves the record of another process alone.
func (p *Process) EndRun() {
	if p.running.Swap(false) {
		_ = p.store.FS.Remove(p.store.Path(runningFile)) // a full disk may have kept it from being written
	}
}

// EarlyCrash describes the crash of a trial that never reached its log, or returns "". Of a stack it
// keeps only the positions, because arguments and registers may hold secrets.
func (s Store) EarlyCrash() string {
	f, err := s.FS.Open(s.Path(stderrFile), false)
	if err != nil {
		return ""
	}
	defer f.Close()
	text, _ := io.ReadAll(io.NewSectionReader(f, 0, maxDetail)) // a part is better than nothing
	cause, stack, _ := strings.Cut(string(text), "\n\n")
	words := strings.Fields(cause)
	for _, position := range regexp.MustCompile(`\S+\.go:\d+`).FindAllString(stack, 8) {
		words = append(words, "at", position)
	}
	return strings.Join(words, " ")
}
