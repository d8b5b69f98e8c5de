package uplinkcli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"petiole/cmd/internal/cli"
	"petiole/internal/base/escape"
	"petiole/internal/config"
	"petiole/internal/fleet/release"
	"petiole/node"
	"petiole/node/ops/launcher"
	"petiole/node/uplink"
	"petiole/storage"
	"petiole/storage/vfs"
)

// Launch runs the process's command line, and returns the exit code. If the store has a higher
// release from the hub, that runs it in place of p.
func Launch(p cli.Program) int {
	if launcher.RunGuard() {
		return node.ExitOK
	}
	call := cli.Inspect(config.Edge, os.Args[1:])
	store := launcher.Store{FS: vfs.OS, Root: call.StoreDir}
	self, err := launcher.Self(store, node.Version, call.Config, filepath.Join(store.Root, config.LinkFile))
	if err != nil {
		warn(err)
		return node.ExitFailure
	}
	p.Server = uplink.UpgradableEdge(self)
	switch {
	case store.Root == "" || staysInstalled(call):
	case call.Serves:
		self.LaunchServer(warn)
		p.Served = func(err error) error { return served(self, store, err) }
	default:
		program, err := self.Confirmed()
		switch {
		case program == nil:
		case os.Geteuid() != 0:
			err = program.Exec()
		case call.Is("storage backup"):
			p.Backup = rootCommand{program, call}.backup
		default:
			return rootCommand{program, call}.run()
		}
		if err != nil {
			warn(fmt.Errorf("the installed version %s runs this command, and not the release from the hub: %w", node.Version, err))
		}
	}
	return cli.Run(p, os.Args[1:], os.Stdout, os.Stderr)
}

// staysInstalled reports whether a command needs nothing of the store's release, and may need the
// caller's rights. Shells execute what completion prints, so that must never come from the store.
func staysInstalled(call cli.Invocation) bool {
	return call.Has("signal") || call.Is("demo") || call.Is("storage restore") || call.Is("storage import") ||
		call.Is("completion") || call.Is("__complete") || call.Is("__completeNoDesc") ||
		call.Is("export try") && call.Has("csv") && os.Geteuid() == 0
}

// served records why a trial has ended, and explains a start that fails for want of a release.
func served(self *launcher.Process, store launcher.Store, err error) error {
	crashed := self.Launched() && node.IsCrash(err)
	if !crashed {
		self.EndRun()
	}
	if !crashed && (self.Launched() || err != nil) { // if the installed program fails too, the release gets new tries
		self.ForgetStarts()
	}
	if self.Trial() != nil {
		why := launcher.Reason{Phrase: "it was stopped during its trial"}
		if err != nil {
			why = launcher.Because(fmt.Sprintf("it ended with exit code %d", node.ExitCode(err)), err)
		}
		if st, _ := store.Load(); st.Upgrade.Step == launcher.Tried {
			store.NoteReason(why)
		}
		return err
	}
	tooNew := errors.Is(err, storage.ErrFormat)
	if tooNew && self.Obstacle(store.Root) == "" {
		if kept, failure := store.KeepTried(); failure != nil {
			warn(failure)
		} else if kept != "" {
			return node.Exit(node.ExitRestart, fmt.Errorf("the failed trial has left a store that %s cannot read, so the next start runs %s again (%w)", node.Version, kept, err))
		}
	}
	if last := store.Version(); (tooNew || node.ExitCode(err) == node.ExitConfig) && release.Compare(last, node.Version) > 0 {
		warn(fmt.Errorf("the hub had upgraded this edge to %s, and this is %s: install the package of %[1]s or a later one", last, node.Version))
	}
	return err
}

func warn(err error) {
	fmt.Fprintf(os.Stderr, "%s: %s\n", node.CommandName(config.Edge), escape.Line(err.Error()))
}
