package auth

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/nats-io/nkeys"

	"petiole/storage"
	"petiole/storage/vfs"
	"petiole/sync/export"
)

// DeviceFile is the name of the device key's file in a store directory.
const DeviceFile = "device.nk"

// SiteFile takes the place of DeviceFile in the store of a site, which is not an edge's.
const SiteFile = "site.nk"

// ErrDeviceKey says that neither the device key's file nor its copy can be used.
var ErrDeviceKey = errors.New("the device key is damaged")

// copyKey is the name under which the state store holds a backup of the device key. It cannot
// collide with the name of an export's state, which begins with a stream's UID.
const copyKey = "/device key"

// LoadDevice returns the device key in dir, and creates it at first use. The key is a user nkey
// seed in a file of mode 0600, durable before LoadDevice returns. Its public key is the edge ID, so
// copying the file clones the edge's identity.
//
// The file is authoritative, and kept (which may be nil) gets a backup of it. A damaged file is
// restored from the backup; without one LoadDevice fails with ErrDeviceKey. A missing file counts
// as removed on purpose: the edge gets a new identity.
func LoadDevice(dir string, kept export.StateStore, log *slog.Logger) (nkeys.KeyPair, error) {
	return LoadKey(filepath.Join(dir, DeviceFile), kept, log)
}

// LoadKey is [LoadDevice] for the file with that path.
func LoadKey(name string, kept export.StateStore, log *slog.Logger) (nkeys.KeyPair, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	seed, err := os.ReadFile(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		kp, err := createDevice(name)
		if errors.Is(err, fs.ErrExist) { // a concurrent process created it first
			return LoadKey(name, kept, log)
		}
		if err != nil {
			return nil, err
		}
		seed, err := kp.Seed()
		if err != nil {
			return nil, fmt.Errorf("create device key: %w", err)
		}
		return kp, keepCopy(kept, seed, log)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("read device key: %w", err)
	case err != nil:
		return repairDevice(name, kept, fmt.Errorf("read device key: %w", err), log)
	}
	defer clear(seed)
	kp, err := parseDevice(seed)
	if err != nil {
		return repairDevice(name, kept, err, log)
	}
	if st, err := os.Stat(name); err == nil && st.Mode().Perm()&0o077 != 0 {
		if err := os.Chmod(name, 0o600); err != nil {
			return nil, fmt.Errorf("device key %s is open to other users: %w", name, err)
		}
		log.Warn("device key was open to other users, its mode is 0600 now", "file", name)
	}
	return kp, keepCopy(kept, bytes.TrimSpace(seed), log)
}

func parseDevice(seed []byte) (nkeys.KeyPair, error) {
	kp, err := nkeys.FromSeed(bytes.TrimSpace(seed))
	if err != nil {
		return nil, err
	}
	pub, err := kp.PublicKey()
	if err == nil && !nkeys.IsValidPublicUserKey(pub) {
		err = errors.New("it is not a user key")
	}
	return kp, err
}

// keepCopy stores a backup of the device key's seed in the store kept. If the disk is full or the
// database is damaged, it only logs the error, because that must not keep the edge from connecting.
// The next start tries again.
func keepCopy(kept export.StateStore, seed []byte, log *slog.Logger) error {
	if kept == nil {
		return nil
	}
	old, err := kept.Get(copyKey)
	defer clear(old)
	if err == nil && bytes.Equal(old, seed) {
		return nil
	}
	if err != nil {
		log.Warn("the copy of the device key is damaged; rewriting it", "err", err)
	}
	if err := kept.Put(copyKey, bytes.Clone(seed)); err != nil {
		if errors.Is(err, storage.ErrFailed) {
			return fmt.Errorf("keep a copy of the device key: %w", err)
		}
		log.Warn("cannot store a copy of the device key; the next start tries again", "err", err)
	}
	return nil
}

// repairDevice restores the key file from its backup. cause says why the file is unusable.
func repairDevice(name string, kept export.StateStore, cause error, log *slog.Logger) (nkeys.KeyPair, error) {
	cause = fmt.Errorf("%w: %s cannot be used: %w", ErrDeviceKey, name, cause)
	remedy := "restore the file from a backup, or move it away to have a new identity created, and start again"
	if kept == nil {
		return nil, fmt.Errorf("%w (start the edge, which keeps a copy; if it has none, %s)", cause, remedy)
	}
	seed, err := kept.Get(copyKey)
	if err != nil {
		return nil, fmt.Errorf("%w, nor can its copy: %w (%s)", cause, err, remedy)
	}
	if seed == nil {
		return nil, fmt.Errorf("%w, and there is no copy of it (%s)", cause, remedy)
	}
	defer clear(seed)
	kp, err := parseDevice(seed)
	if err != nil {
		return nil, fmt.Errorf("%w, nor can its copy: %w (%s)", cause, err, remedy)
	}
	content := append(bytes.Clone(seed), '\n')
	defer clear(content)
	switch err := vfs.WriteFile(name, content); {
	case err == nil:
		log.Error("the device key's file was damaged and has been restored from its copy; check the disk", "file", name, "err", cause)
	case vfs.IsNoSpace(err):
		log.Error("the device key's file is damaged; using its copy, because the disk has no room to restore the file", "file", name, "err", cause)
	default:
		return nil, fmt.Errorf("restore the device key: %w", err)
	}
	return kp, nil
}

func createDevice(name string) (nkeys.KeyPair, error) {
	kp, err := nkeys.CreateUser(nkeys.AlgEd25519)
	if err != nil {
		return nil, fmt.Errorf("create device key: %w", err)
	}
	seed, err := kp.Seed()
	if err != nil {
		return nil, fmt.Errorf("create device key: %w", err)
	}
	// The seed aliases the key pair's memory, so it must not be cleared or appended to.
	content := append(append([]byte(nil), seed...), '\n')
	defer clear(content)
	if err := vfs.WriteNewFile(name, content); err != nil {
		return nil, fmt.Errorf("create device key: %w", err)
	}
	return kp, nil
}
