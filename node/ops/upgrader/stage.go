package upgrader

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"syscall"

	"petiole/internal/base/retry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
	"petiole/node/ops/launcher"
	"petiole/storage/vfs"
	"petiole/sync/upgrade"
)

// stage puts the release's program into the store, and lets it check the configuration.
func (u *Upgrader) stage(ctx context.Context, up launcher.Upgrade) error {
	r := up.Release
	if err := u.Store.FS.MkdirAll(u.Store.Path("")); err != nil {
		return err
	}
	if u.Process.Verify(r) != nil {
		if err := u.download(ctx, up); err != nil {
			return err
		}
	}
	u.warnLeftovers(u.Store.Prune(u.state, r.Name()))
	if err := u.awaitReload(ctx, up); err != nil {
		return err
	}
	if err := u.check(ctx, up); err != nil {
		return err
	}
	st := u.state
	up.Accepted = st.Upgrade.Accepted && st.Upgrade.Release == r && st.Upgrade.Step != launcher.Failed
	st.Upgrade = up
	return u.save(st)
}

// awaitReload waits while the configuration on disk is not the one that runs. An edit may have
// withdrawn the consent, or may keep both programs from starting.
func (u *Upgrader) awaitReload(ctx context.Context, up launcher.Upgrade) error {
	for ctx.Err() == nil {
		err := u.Edge.Unapplied()
		if err == nil {
			break
		}
		why := "its configuration has changes that are not applied; reload or restart the edge, or undo them"
		if errors.Is(err, ErrInvalid) {
			why = "it could not start again with its configuration; do not restart it, but fix what `edge check` finds"
		} else if errors.Is(err, ErrNoStart) {
			why = "it could not start again; do not restart it, but fix what `edge upgrade` shows there"
		}
		u.report(fleet.UpgradeWaiting, up, launcher.Because(why, err))
		retry.Sleep(ctx, 5*poll)
	}
	return ctx.Err()
}

// download fetches and unpacks a program. It continues an earlier download.
func (u *Upgrader) download(ctx context.Context, up launcher.Upgrade) error {
	p := up.Release.Program
	name := up.Release.Name() + ".zst"
	u.warnLeftovers(u.Store.Prune(u.state, name))
	if err := u.checkRoom(p.Size + p.UnpackedSize); err != nil {
		return err
	}
	packed, err := u.Store.FS.Open(u.Store.Path(name), true)
	if err != nil {
		return err
	}
	defer packed.Close()
	if err := u.Store.FS.SyncDir(u.Store.Path("")); err != nil {
		return err
	}
	u.report(fleet.UpgradeFetching, up, phrase(""))
	if err := u.fetch(ctx, packed, p); err != nil {
		return err
	}
	if err := u.checkRoom(p.UnpackedSize); err != nil { // the download may have taken days
		return err
	}
	return vfs.Replace(u.Store.FS, u.Store.Path(up.Release.Name()), func(f vfs.File) error {
		w := &syncingWriter{file: f}
		err := p.Unpack(w, io.NewSectionReader(packed, 0, p.Size))
		if err != nil && w.err == nil {
			return refusal(launcher.Because("the program cannot be unpacked", err))
		}
		return err
	})
}

// restoreRunning writes the running release to the store again if its file is missing or damaged. A
// trial needs it as its fallback.
func (u *Upgrader) restoreRunning() error {
	r := u.state.Confirmed
	if r == nil || !u.Process.Launched() || u.Process.Verify(*r) == nil {
		return nil
	}
	u.Log.Warn("the file of the running release is missing or damaged; writing it again", "version", r.Version)
	if err := u.checkRoom(r.Program.UnpackedSize); err != nil {
		return err
	}
	return vfs.Replace(u.Store.FS, u.Store.Path(r.Name()), func(f vfs.File) error { return u.Process.CopyProgram(&syncingWriter{file: f}) })
}

// checkRoom lets a release take at most half of the free space. Messages need the rest.
func (u *Upgrader) checkRoom(size int64) error {
	if free, err := u.Store.FS.Free(u.Store.Root); err == nil && free < 2*size {
		return fmt.Errorf("it needs %d MiB free: %w", 2*size>>20+1, syscall.ENOSPC)
	}
	return nil
}

// fetch completes the packed program in f, and checks its hash.
func (u *Upgrader) fetch(ctx context.Context, f vfs.File, p release.Program) error {
	sum, err := hex.DecodeString(p.Hash)
	if err != nil {
		return err
	}
	had, err := f.Size()
	if err != nil {
		return err
	}
	if err := u.Hub.Fetch(ctx, f, [32]byte(sum), p.Size); !errors.Is(err, upgrade.ErrChecksum) {
		return err
	}
	if err := f.Truncate(0); err != nil {
		return err
	}
	if had > 0 { // a power cut may have damaged the earlier part
		return u.fetch(ctx, f, p)
	}
	return refusal{Phrase: release.ErrHash.Error()}
}

// syncingWriter syncs after each MiB. One large sync would delay the log's syncs on a slow disk.
type syncingWriter struct {
	file         vfs.File
	size, synced int64
	err          error
}

func (w *syncingWriter) Write(b []byte) (n int, _ error) {
	n, w.err = w.file.WriteAt(b, w.size)
	w.size += int64(n)
	if w.err == nil && w.size-w.synced >= 1<<20 {
		w.synced, w.err = w.size, w.file.Datasync()
	}
	return n, w.err
}
