package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"petiole/node/ops/admin"
	"petiole/node/ops/storagetool"
)

// backup implements [admin.Backup].
func (n *Node) backup(w io.Writer, damaged bool) error {
	if _, err := n.adminStatus(); err != nil {
		return fmt.Errorf("%w: %w", admin.ErrBusy, err)
	}
	began := time.Now()
	if err := n.sendImage(w, damaged); err != nil {
		n.Log.Warn("a backup failed", "error", err)
		return &admin.CommandError{Text: err.Error(), Exit: ExitCode(err)}
	}
	n.Log.Info("the store was sent to a backup", "took", time.Since(began).Round(time.Millisecond))
	return nil
}

func (n *Node) sendImage(w io.Writer, damaged bool) error {
	if n.Engine == nil {
		return Exit(ExitCannotStore, errors.New("the program has no store, because JetStream is off"))
	}
	if !n.backingUp.CompareAndSwap(false, true) {
		return Exit(ExitUnavailable, errors.New("another backup is running: wait until it ends"))
	}
	defer n.backingUp.Store(false)
	store := storagetool.Running{Dir: n.Config().JetStream.StoreDir, Log: n.Engine.WAL(), Program: Version, Owner: n.program.Program.String()}
	if offline := n.Engine.OfflineStreams(); len(offline) > 0 {
		store.Damaged = true
		if !damaged {
			return fmt.Errorf("%w: stream %q is out of service: %s; repair it, or copy the store as it is with --damaged", storagetool.ErrDamaged, offline[0].Name, offline[0].Reason)
		}
	}
	if link := n.uplink.Load(); link != nil && link.BeforeBackup != nil {
		if err := link.BeforeBackup(context.Background()); err != nil {
			n.Log.Warn("a backup lacks the link's latest state, so its restore may replace newer retained messages at the hub, or send messages twice; repeat the backup", "error", err)
		}
	}
	if n.cluster != nil {
		store.ClusterLog, store.Behind = n.cluster.Log(), n.cluster.CatchUp()
		if len(store.Behind) > 0 {
			n.Log.Warn("a backup may lack the newest messages, because this node did not catch up with its leaders; `hub status` says why", "streams", len(store.Behind), "first", store.Behind[0])
		}
	}
	return store.Send(w)
}
