package launcher

import (
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/simfs"
)

func TestGuard(t *testing.T) {
	for _, c := range []struct {
		beats, ends time.Duration
		reason      string
	}{
		{10 * time.Minute, 10 * time.Minute, ""},
		{0, 2 * time.Minute, "it hung"},
		{5 * time.Minute, 7 * time.Minute, "it hung"},
		{29 * time.Minute, 30 * time.Minute, "it did not finish its trial in time"},
	} {
		synctest.Test(t, func(t *testing.T) {
			from, to := io.Pipe()
			defer to.Close()
			go func() {
				for range c.beats / BeatInterval {
					time.Sleep(BeatInterval)
					_, _ = to.Write([]byte{0})
				}
				if c.reason == "" {
					_ = to.Close()
				}
			}()
			began := time.Now()
			if got := guard(from, 10*time.Minute); got != c.reason || time.Since(began) != c.ends {
				t.Errorf("%+v: %q after %v", c, got, time.Since(began))
			}
		})
	}
}

// sample returns a store with the state file of version 0.4.0, at step Go.
func sample(t *testing.T) (Store, State, []byte) {
	t.Helper()
	text, err := os.ReadFile("testdata/state")
	if err != nil {
		t.Fatal(err)
	}
	disk := simfs.New(1)
	s := Store{disk, "/store"}
	disk.SetContents(s.Path(stateFile), text)
	st, err := s.Load()
	if err != nil {
		t.Fatal(err)
	}
	return s, st, text
}

// Installed launchers read what later versions write.
func TestStateKeepsItsFormat(t *testing.T) {
	s, st, want := sample(t)
	err := s.Save(st)
	if got := s.FS.(*simfs.FS).Contents(s.Path(stateFile)); err != nil || string(got) != string(want) {
		t.Errorf("%v:\n%s", err, got)
	}
	st.Confirmed.Version = "/../../bin/sh"
	_ = s.Save(st)
	if _, err := s.Load(); err == nil {
		t.Error("a path passes as a version")
	}
}

func TestOnlyOneStartIsATrial(t *testing.T) {
	s, st, _ := sample(t)
	var ran []string
	start := Start{Store: s, Version: "0.4.0", Boot: st.Upgrade.Boot, Now: st.Upgrade.Time, Warn: func(error) {}}
	start.Exec = func(r Release, _ time.Duration) error {
		ran = append(ran, r.Version)
		return nil
	}
	start.Run() // by hand
	start.Restarts = true
	lock, _ := s.lock()
	start.Run() // beside the old program
	_ = lock.Close()
	start.Run()
	start.Run() // beside the trial, which goes on
	if st, _ = s.Load(); strings.Join(ran, " ") != "0.5.0 0.5.0 0.6.0 0.5.0" || st.Upgrade.Step != Tried {
		t.Errorf("%q ran, and the step is %s", ran, st.Upgrade.Step)
	}
}

func TestCrashingReleaseIsGivenUp(t *testing.T) {
	s, st, _ := sample(t)
	for _, c := range []struct {
		release Release
		boot    string
	}{{*st.Confirmed, "1"}, {*st.Confirmed, "2"}, {st.Upgrade.Release, "2"}} {
		for crashes := range maxCrashes + 2 {
			if err := s.CountStart(c.release, c.boot); (err != nil) != (crashes >= maxCrashes) {
				t.Errorf("%s in boot %s, after %d crashes: %v", c.release.Version, c.boot, crashes, err)
			}
		}
	}
}

func TestCrashesOfADay(t *testing.T) {
	store := Store{FS: simfs.New(1), Root: "/store"}
	if err := store.FS.MkdirAll(store.Path("")); err != nil {
		t.Fatal(err)
	}
	for i, run := range []struct {
		version      string
		hour, counts int
		orderly      bool
	}{{"2.0.0", 0, 0, true}, {"2.0.0", 1, 0, false}, {"2.0.0", 2, 1, false}, {"2.0.0", 9, 2, true}, {"2.0.0", 27, 1, false}, {"3.0.0", 28, 0, false}} {
		p := &Process{store: store, version: run.version}
		if got := p.BeginRun(time.Unix(1e9, 0).Add(time.Duration(run.hour) * time.Hour)); got != run.counts {
			t.Errorf("run %d counts %d crashes, want %d", i, got, run.counts)
		}
		(&Process{store: store}).EndRun() // a second start, which did not get the lock
		if run.orderly {
			p.EndRun()
		}
	}
}

func TestConfigHashSkipsComments(t *testing.T) {
	p := &Process{config: []string{t.TempDir() + "/edge.conf"}}
	hash := func(text string) string {
		if err := os.WriteFile(p.config[0], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return p.ConfigHash()
	}
	if first := hash("# 10:00\nport: 1\n"); first != hash(" // 10:01\nport: 1\n") || first == hash("# 10:00\n# port: 1\n") {
		t.Error("only the settings must count")
	}
}
