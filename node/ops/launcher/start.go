package launcher

import (
	"errors"
	"fmt"
	"io/fs"
	"time"
)

// goValidity is how long the hub's "go" lasts. After a longer stop the edge asks again, because its
// hours may be over.
const goValidity = 5 * time.Minute

// Start is one start of the server. It decides which program runs.
type Start struct {
	Store    Store
	Version  string // the launcher's
	Boot     string
	Config   string // see [Process.ConfigHash]
	Now      time.Time
	Restarts bool // a service manager would restart a trial that fails

	// Exec verifies a release, and replaces the process with it. trial is 0 for a confirmed release.
	// Only a simulation returns nil.
	Exec func(r Release, trial time.Duration) error
	// Warn reports why a release does not run.
	Warn func(error)
}

// Run executes the release whose trial is due, or else the confirmed one. If it returns, the launcher
// itself must serve.
func (s Start) Run() {
	u, err := s.beginTrial()
	if err != nil {
		s.Warn(fmt.Errorf("the upgrade's trial cannot begin: %w", err))
	}
	if u != nil {
		if err = s.Exec(u.Release, u.Trial); err == nil {
			return
		}
		s.Store.NoteReason(Because("it could not be executed", err))
	}
	st, err := s.Store.Load()
	if r := st.Above(s.Version); r != nil {
		// A killed trial may have left its confirmation unsynced. The engine reports a failing disk.
		_ = s.Store.FS.SyncDir(s.Store.Path(""))
		err = s.Exec(*r, 0)
	}
	if err != nil {
		s.Warn(fmt.Errorf("the installed version %s runs, and no release from the hub: %w", s.Version, err))
	}
}

// beginTrial records that a trial begins, if one is due.
func (s Start) beginTrial() (*Upgrade, error) {
	if _, due := s.trialDue(); !due {
		return nil, nil
	}
	lock, err := s.Store.lock()
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	st, due := s.trialDue() // another start may have been faster
	if !due {
		return nil, nil
	}
	for _, name := range []string{reasonFile, stderrFile} {
		if err := s.Store.FS.Remove(s.Store.Path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	st.Upgrade.Step = Tried
	if err := s.Store.Save(st); err != nil {
		return nil, err
	}
	return &st.Upgrade, nil
}

func (s Start) trialDue() (State, bool) {
	st, _ := s.Store.Load() // Run reports the error
	fallback := s.Version   // a package may have been installed since the "go"
	if r := st.Above(s.Version); r != nil {
		fallback = r.Version
	}
	u := st.Upgrade
	unchanged := u.Boot == s.Boot && u.Config == s.Config && u.Fallback.Version == fallback
	return st, u.Step == Go && s.Restarts && unchanged && s.Now.Sub(u.Time).Abs() < goValidity
}

// KeepTried is for a fallback that has refused the store as too new. It makes later starts run the
// release that was on trial, and returns its version. It returns "" if no trial preceded this start.
func (s Store) KeepTried() (string, error) {
	lock, err := s.lock()
	if err != nil {
		return "", err
	}
	defer lock.Close()
	st, err := s.Load()
	u := &st.Upgrade
	if u.Step != Tried {
		return "", err
	}
	st.Confirmed = &u.Release
	u.Step = Failed
	u.Reason = Reason{Phrase: "its trial failed, but it stays, because " + u.Fallback.Version + " cannot read the store any more", Detail: s.Reason().String()}
	return u.Release.Version, errors.Join(s.NoteVersion(u.Release.Version), s.Save(st))
}
