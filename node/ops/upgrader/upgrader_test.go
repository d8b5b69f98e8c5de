package upgrader_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
	"petiole/internal/testkit/simfs"
	"petiole/node/ops/upgrader"
)

func TestWrongReleasesNeverRun(t *testing.T) {
	otherSeed, _, _ := release.NewKey()
	edit := func(s *shop, change func(*release.Signed)) {
		var m release.Signed
		s.must(json.Unmarshal(s.order.Manifest, &m))
		change(&m)
		s.order.Manifest, _ = json.Marshal(m)
	}
	for name, c := range map[string]struct {
		want  error
		spoil func(*shop)
	}{
		"a changed program": {release.ErrHash, func(s *shop) { s.packed[700] ^= 1 }},
		"a changed manifest": {release.ErrSignature, func(s *shop) {
			edit(s, func(m *release.Signed) { m.Text = bytes.Replace(m.Text, []byte("2.0.0"), []byte("3.0.0"), 1) })
		}},
		"another key": {release.ErrKey, func(s *shop) { s.sign(otherSeed, "2.0.0", "1.0.0", release.Platform) }},
		"another key under the owner's name": {release.ErrSignature, func(s *shop) {
			s.sign(otherSeed, "2.0.0", "1.0.0", release.Platform)
			edit(s, func(m *release.Signed) { m.Key = ownerKey })
		}},
		"a lower version":  {release.ErrNotHigher, func(s *shop) { s.sign(ownerSeed, "0.9.0", "0.4.0", release.Platform) }},
		"too far a step":   {release.ErrFrom, func(s *shop) { s.sign(ownerSeed, "2.0.0", "1.5.0", release.Platform) }},
		"another platform": {release.ErrPlatform, func(s *shop) { s.sign(ownerSeed, "2.0.0", "1.0.0", "plan9-mips") }},
		"no manifest":      {release.ErrSignature, func(s *shop) { s.order.Manifest = nil }},
	} {
		inShop(t, name, func(s *shop) {
			s.sign(ownerSeed, "2.0.0", "1.0.0", release.Platform)
			c.spoil(s)
			s.send()
			s.pass(2 * time.Minute)
			s.start()
			s.want("1.0.0", fleet.UpgradeRefused, c.want.Error())
			if len(s.executed) > 0 {
				s.t.Errorf("%v has run", s.executed)
			}
		})
	}
}

func TestReleaseReportsItsPackage(t *testing.T) {
	inShop(t, "after an upgrade", func(s *shop) {
		if got := s.Status().Package; got != "" {
			s.t.Errorf("the package's own program reports the package %q", got)
		}
		s.upgradeTo("2.0.0")
		if got := s.Status().Package; got != "1.0.0" {
			s.t.Errorf("the release reports the package %q", got)
		}
	})
}

func TestFailedChecks(t *testing.T) {
	mistake := errors.New("line 3: hunter2")
	for reason, checks := range map[string]map[string]error{
		"new program's `check` fails: line 3": {"2.0.0": mistake},
		"could not start again: line 3":       {"1.0.0": mistake},
		"noexec":                              {"2.0.0": syscall.EACCES},
	} {
		inShop(t, reason, func(s *shop) {
			s.set(func() { s.noGo = true })
			s.offer("2.0.0")
			s.set(func() { s.checks, s.noGo = checks, false }) // the file changes while the edge waits
			s.pass(time.Minute)
			s.want("1.0.0", fleet.UpgradeRefused, reason)
			if told := s.Status().Reason; strings.Contains(told, "hunter2") {
				s.t.Errorf("the hub reads %q", told)
			}
			s.set(func() { s.checks = nil })
			s.upgrader.Review()
			s.pass(time.Minute)
			s.want("2.0.0", fleet.UpgradeDone, "")
		})
	}
}

func TestWaiting(t *testing.T) {
	inShop(t, "for one thing after another", func(s *shop) { // it is midnight
		s.order.Hours = "00:10-00:20"
		s.set(func() { s.keys, s.ask, s.noGo, s.health.MemoryBacklog = nil, true, true, "CLICKS" })
		s.disk.SetCapacity(4000)
		s.offer("2.0.0")
		s.want("1.0.0", fleet.UpgradeOff, "")
		s.set(func() { s.keys = []string{ownerKey} })
		s.upgrader.Review()
		s.pass(time.Minute)
		s.want("1.0.0", fleet.UpgradeWaiting, "no room")
		s.disk.SetCapacity(0)
		s.pass(time.Minute)
		s.want("1.0.0", fleet.UpgradeWaiting, "edge upgrade accept")
		if _, err := s.upgrader.Accept(s.t.Context(), "3.0.0"); err == nil {
			s.t.Error("accepted another version")
		}
		_, err := s.upgrader.Accept(s.t.Context(), "")
		s.must(err)
		s.powerCut()
		s.start()
		s.want("1.0.0", fleet.UpgradeWaiting, "hours")
		s.pass(10 * time.Minute)
		s.want("1.0.0", fleet.UpgradeWaiting, "memory stream: CLICKS")
		s.set(func() { s.health.MemoryBacklog = "" })
		s.pass(time.Minute)
		s.want("1.0.0", fleet.UpgradeReady, "")
		s.pass(10 * time.Minute)
		s.set(func() { s.noGo = false })
		s.pass(time.Minute)
		s.want("1.0.0", fleet.UpgradeWaiting, "hours")
		s.order.Hours = ""
		s.upgradeTo("2.0.0")
		s.offer("3.0.0")
		s.want("2.0.0", fleet.UpgradeWaiting, "edge upgrade accept")
	})
}

func TestStaleGo(t *testing.T) {
	for name, event := range map[string]func(*shop){
		"a power cut":    (*shop).powerCut,
		"a long stop":    func(*shop) { time.Sleep(time.Hour) },
		"a new package":  func(s *shop) { s.installed = "1.1.0" },
		"a failed write": func(s *shop) { s.disk.Inject(simfs.Fault{Op: simfs.OpWrite, Err: syscall.EIO}) },
	} {
		inShop(t, name, func(s *shop) {
			s.offer("2.0.0")
			event(s)
			s.set(func() { s.noGo = true })
			s.start()
			s.want(s.installed, fleet.UpgradeReady, "")
		})
	}
}

func TestFailedTrials(t *testing.T) {
	for reason, event := range map[string]func(*shop){
		"it crashed":              (*shop).start,
		"lost power":              func(s *shop) { s.powerCut(); s.start() },
		"did not link":            func(s *shop) { s.set(func() { s.health.Linked = false }) },
		"did not stay linked":     func(s *shop) { s.pass(time.Second); s.set(func() { s.health.Linked = false }) },
		"worked before: export B": func(s *shop) { s.setParts("export A", "export A,export B") },
		"worked before: export A": func(s *shop) { s.setParts("export B", "export A,export A") },
		"damage was found": func(s *shop) {
			s.set(func() { s.health.Damaged = true })
			s.pass(2 * time.Second)
			s.want("2.0.0", fleet.UpgradeFailed, "")
		},
		"to keep its clients: listener mqtt": func(s *shop) {
			s.set(func() { s.health.Confined = "listener mqtt" })
			s.pass(2 * time.Second)
			s.want("2.0.0", fleet.UpgradeFailed, "")
		},
		"dropped the backlog": func(s *shop) { s.set(func() { s.health.Linked, s.health.MemoryBacklog = false, "M" }) },
		"it crashed: panic: boom at a/b.go:7": func(s *shop) {
			s.disk.SetContents(s.store.Path("stderr"), []byte("panic: boom\n\ngoroutine 1 [running]:\na.init(0x5ec2e7)\n\ta/b.go:7 +0x25\n"))
			s.start()
		},
		"unreadable": func(s *shop) { // only to the release
			s.set(func() { s.keys = nil })
			time.Sleep(2 * time.Second)
			s.set(func() { s.keys = []string{ownerKey} })
		},
	} {
		inShop(t, reason, func(s *shop) {
			s.setParts("export A,export B", "export A")
			s.upgradeTo("2.0.0")
			s.offer("3.0.0")
			s.start()
			s.want("3.0.0", fleet.UpgradeTrying, "")
			event(s)
			s.pass(release.TrialLimit(trialLength) - time.Second)
			s.want("2.0.0", fleet.UpgradeFailed, reason)
			s.powerCut()
			s.start()
			s.want("2.0.0", fleet.UpgradeFailed, reason)
			if at := s.upgrader.Status().Failed; time.Since(at) > release.TrialLimit(trialLength) {
				s.t.Errorf("it has failed at %v", at)
			}
		})
	}
}

func TestBlamelessReleases(t *testing.T) {
	inShop(t, "a new part fails", func(s *shop) {
		s.setParts("stream A", "")
		s.offer("2.0.0")
		s.start()
		s.setParts("stream A,stream ALL", "source LATER of stream ALL")
		s.pass(2 * trialLength)
		s.want("2.0.0", fleet.UpgradeDone, "")
	})
	inShop(t, "the owner withdraws the consent, and gives it again", func(s *shop) {
		s.offer("2.0.0")
		s.start()
		s.set(func() { s.keys = nil })
		s.pass(2 * time.Second)
		s.want("1.0.0", fleet.UpgradeOff, "")
		s.set(func() { s.keys = []string{ownerKey} })
		s.upgrader.Review()
		s.pass(time.Minute)
		s.want("2.0.0", fleet.UpgradeDone, "")
	})
}

func TestLifeOfAShop(t *testing.T) {
	inShop(t, "a release crashes after each confirmation", func(s *shop) {
		for range 3 {
			s.upgradeTo("2.0.0")
			s.crashAtEachStart()
			s.pass(time.Minute)
			s.want("1.0.0", fleet.UpgradeFailed, "crashed at 5 starts")
		}
		s.send()
		s.want("1.0.0", fleet.UpgradeRefused, "three times")
		s.upgradeTo("3.0.0")
	})
	inShop(t, "three tries and one download", func(s *shop) {
		for range 3 {
			s.offer("2.0.0")
			s.start()
			s.start()
			s.want("1.0.0", fleet.UpgradeFailed, "crashed")
		}
		s.send()
		s.want("1.0.0", fleet.UpgradeRefused, "three times")
		if s.fetched != len(s.packed) {
			s.t.Errorf("fetched %d bytes of %d", s.fetched, len(s.packed))
		}
		s.upgradeTo("3.0.0")
	})
	inShop(t, "the fallback refuses the store", func(s *shop) {
		s.offer("2.0.0")
		s.start()
		s.launch()
		_, err := s.store.KeepTried()
		s.must(err)
		s.start()
		s.want("2.0.0", fleet.UpgradeFailed, "it stays")
		s.upgradeTo("3.0.0")
	})
	inShop(t, "packages", func(s *shop) {
		s.upgradeTo("2.0.0")
		s.upgradeTo("3.0.0")
		s.order.ID = ""
		for _, c := range []struct {
			installed, runs string
			files           int
		}{{"2.5.0", "3.0.0", 2}, {"3.0.0", "3.0.0", 0}} {
			s.stop()
			s.installed = c.installed
			s.start()
			if s.running != c.runs || len(s.files()) != c.files {
				s.t.Errorf("with package %s, %s runs beside %q", c.installed, s.running, s.files())
			}
		}
	})
	for i, file := range []string{"program", "state"} {
		inShop(t, "a damaged "+file, func(s *shop) {
			s.upgradeTo("2.0.0")
			s.disk.Flip(s.store.Path(s.files()[i]), 999)
			s.order.ID = ""
			s.start()
			s.want("1.0.0", fleet.UpgradeIdle, "")
			s.offer("1.5.0")
			s.want("1.0.0", fleet.UpgradeRefused, "2.0.0 has written its store")
			before := s.Status()
			s.upgradeTo("2.0.0")
			if after := s.Status(); before.Missing != "2.0.0" || after.Missing != "" || after.Program == "" {
				s.t.Errorf("%+v, and then %+v", before, after)
			}
		})
	}
}

func TestNothingRunsBesideAnEdit(t *testing.T) {
	for name, staged := range map[string]bool{"before the order": false, "before the turn": true} {
		inShop(t, name, func(s *shop) {
			if staged {
				s.set(func() { s.noGo = true })
				s.offer("2.0.0")
			}
			s.set(func() { s.unapplied, s.executed, s.noGo = errors.New("mqtt"), nil, false })
			if !staged {
				s.offer("2.0.0")
			}
			s.pass(time.Minute)
			s.want("1.0.0", fleet.UpgradeWaiting, "undo them: mqtt")
			if len(s.executed) > 0 {
				s.t.Errorf("%v has run", s.executed)
			}
			s.set(func() { s.unapplied = nil })
			s.pass(time.Minute)
			s.want("2.0.0", fleet.UpgradeDone, "")
		})
	}
}

func TestLeftovers(t *testing.T) {
	inShop(t, "a withdrawal after the go", func(s *shop) {
		s.offer("2.0.0")
		s.set(func() { s.keys = nil })
		s.start()
		s.want("1.0.0", fleet.UpgradeOff, "")
		if len(s.files()) != 1 {
			s.t.Errorf("%q stay", s.files())
		}
	})
	for installed, files := range map[string]int{"1.5.0": 1, "2.0.0": 0} {
		inShop(t, "a download and package "+installed, func(s *shop) {
			s.disk.Inject(simfs.Fault{Op: simfs.OpWrite, Err: syscall.EIO})
			s.offer("2.0.0")
			s.stop()
			s.installed, s.order.ID = installed, ""
			s.start()
			if len(s.files()) != files {
				s.t.Errorf("%q stay", s.files())
			}
		})
	}
}

func TestEditDuringTheRestart(t *testing.T) {
	for name, remedy := range map[string]func(*shop){"a reload": func(s *shop) { s.upgrader.Review() }, "a new order": (*shop).send} {
		inShop(t, name, func(s *shop) {
			s.offer("2.0.0")
			s.set(func() { s.keys = []string{ownerKey, "spare"} })
			s.pass(time.Minute)
			s.want("1.0.0", fleet.UpgradeRefused, "changed during the restart")
			remedy(s)
			s.pass(time.Minute)
			s.want("2.0.0", fleet.UpgradeDone, "")
		})
	}
}

func TestRestartsThatMustWait(t *testing.T) {
	for reason, cause := range map[string]func(*shop){
		"memory stream: CLICKS": func(s *shop) { s.burst = "CLICKS" },
		"a start would fail":    func(s *shop) { s.unapplied = upgrader.ErrNoStart },
		"do not restart it":     func(s *shop) { s.unapplied = upgrader.ErrInvalid },
	} {
		inShop(t, reason, func(s *shop) {
			s.set(func() { cause(s) })
			s.offer("2.0.0")
			s.pass(time.Minute + time.Second)
			s.want("1.0.0", fleet.UpgradeWaiting, reason)
			s.set(func() { s.burst, s.unapplied = "", nil })
			s.pass(time.Minute)
			s.want("2.0.0", fleet.UpgradeDone, "")
		})
	}
}

func TestCrashesAreReported(t *testing.T) {
	for _, version := range []string{"2.0.0", "2.0.1"} {
		inShop(t, "a trial, and then package "+version, func(s *shop) {
			s.offer("2.0.0")
			s.start()
			s.stop()
			s.installed = version
			s.start()
			s.want(version, fleet.UpgradeFailed, "it crashed")
			if len(s.files()) > 0 {
				s.t.Errorf("%q stay", s.files())
			}
		})
	}
	inShop(t, "after the confirmation", func(s *shop) {
		s.upgradeTo("2.0.0")
		s.stop()
		s.crashes = 2
		s.start()
		s.want("2.0.0", fleet.UpgradeDone, "")
		s.stop()
		s.crashes = 3
		s.start()
		s.want("2.0.0", fleet.UpgradeFailed, "3 times within a day")
		s.upgradeTo("3.0.0")
	})
}

func TestMissingParts(t *testing.T) {
	for name, c := range map[string]struct{ atStart, later, missing string }{
		"never there":         {"export A,export A", "export A,export A", "listener mqtt"},
		"one of two is there": {"export A,listener mqtt", "export A,listener mqtt", "export A"},
		"late":                {"export A", "export A,export A,listener mqtt", ""},
		"removed by a plan":   {"export A,export A,listener mqtt", "listener mqtt", ""},
	} {
		inShop(t, name, func(s *shop) {
			s.setParts("export A,export A,listener mqtt", "")
			s.offer("2.0.0")
			s.setParts(c.atStart, "")
			s.start()
			s.setParts(c.later, "")
			s.pass(release.TrialLimit(trialLength))
			if c.missing == "" {
				s.want("2.0.0", fleet.UpgradeDone, "")
			} else {
				s.want("1.0.0", fleet.UpgradeFailed, "missing that worked before: "+c.missing)
			}
		})
	}
}

func TestRollbackWaitsForItsFallback(t *testing.T) {
	for _, cause := range []error{upgrader.ErrInvalid, upgrader.ErrNoStart} {
		inShop(t, cause.Error(), func(s *shop) {
			s.offer("2.0.0")
			s.start()
			s.set(func() {
				s.health.Linked, s.unapplied = false, cause
				if errors.Is(cause, upgrader.ErrInvalid) {
					s.checks = map[string]error{"1.0.0": errors.New("hunter2")}
				}
			})
			s.pass(2 * release.TrialLimit(trialLength))
			s.want("2.0.0", fleet.UpgradeTrying, fleet.RollbackWaits)
			if st := s.upgrader.Status(); s.guarded || strings.Contains(st.Reason, "hunter2") {
				s.t.Errorf("guarded: %v; %+v", s.guarded, st)
			}
			s.set(func() { s.unapplied, s.checks = nil, nil })
			s.pass(time.Minute)
			s.want("1.0.0", fleet.UpgradeFailed, "did not link")
		})
	}
}

func TestLostProgramIsStillTheFallback(t *testing.T) {
	inShop(t, "deleted while it runs", func(s *shop) {
		s.upgradeTo("2.0.0")
		s.must(s.store.FS.Remove(s.store.Path(s.files()[0])))
		s.offer("3.0.0")
		s.start()
		s.start()
		s.want("2.0.0", fleet.UpgradeFailed, "it crashed")
	})
}
