package resolver

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/simfs"
)

// newKey returns the public key of a new account.
func newKey(t testing.TB) string {
	t.Helper()
	kp, err := nkeys.CreateAccount(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	key, err := kp.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// token returns an unsigned JWT.
func token(tok Token) string {
	text, err := json.Marshal(tok)
	if err != nil {
		panic(err)
	}
	return "e30." + base64.RawURLEncoding.EncodeToString(text) + ".c2ln"
}

func openDir(t *testing.T, path string, o DirOptions) *Dir {
	t.Helper()
	d, err := OpenDir(path, o)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func save(t *testing.T, d *Dir, jwt string, want bool) {
	t.Helper()
	if changed, err := d.Save(jwt); err != nil || changed != want {
		t.Fatalf("saved: changed %v, %v; want %v", changed, err, want)
	}
}

func TestDirKeepsJWTs(t *testing.T) {
	path, key := filepath.Join(t.TempDir(), "new", "jwt"), newKey(t)
	d := openDir(t, path, DirOptions{Deletion: KeepDeleted})
	if _, err := d.Fetch(t.Context(), key); !errors.Is(err, ErrUnknown) {
		t.Fatalf("an unknown account: %v", err)
	}
	one, two := token(Token{Subject: key, Issued: 1}), token(Token{Subject: key, Issued: 2})
	save(t, d, one, true)
	save(t, d, one, false)
	save(t, d, two, true)
	if changed, err := d.SaveNewer(one); changed || err != nil {
		t.Fatalf("an older one was taken: %v", err)
	}
	save(t, d, one, true) // unlike SaveNewer, Save accepts an older JWT
	d = openDir(t, path, DirOptions{Deletion: KeepDeleted})
	if jwt, err := d.Fetch(t.Context(), key); jwt != one || err != nil {
		t.Fatalf("after a restart: %q, %v", jwt, err)
	}

	if err := d.Delete(key); err != nil || !d.Deleted(key) {
		t.Fatalf("deleted: %v", err)
	}
	if _, err := os.Stat(filepath.Join(path, key+".jwt.deleted")); err != nil {
		t.Error(err)
	}
	if err := d.Delete(key); err != nil {
		t.Errorf("deleted again: %v", err)
	}
	save(t, d, one, true)
	if d.Deleted(key) {
		t.Error("pushed again, and still deleted")
	}
}

func TestDirHasLimits(t *testing.T) {
	d := openDir(t, t.TempDir(), DirOptions{Limit: 1})
	first := newKey(t)
	save(t, d, token(Token{Subject: first}), true)
	if _, err := d.Save(token(Token{Subject: newKey(t)})); !errors.Is(err, ErrFull) {
		t.Errorf("one too many: %v", err)
	}
	save(t, d, token(Token{Subject: first, Issued: 5}), true)
	if err := d.Delete(first); !errors.Is(err, ErrNoDelete) {
		t.Errorf("deleted without allow_delete: %v", err)
	}
	for _, key := range []string{"", "../x", "UAHHS", strings.ToLower(first)} {
		if _, err := d.Fetch(t.Context(), key); err == nil {
			t.Errorf("fetched %q", key)
		}
	}
}

// Damaged and foreign files are logged, and the other accounts are served.
func TestDirWithForeignFiles(t *testing.T) {
	path := t.TempDir()
	good, empty, cut, foreign, old := newKey(t), newKey(t), newKey(t), newKey(t), newKey(t)
	jwt := token(Token{Subject: good, Expires: time.Now().Add(time.Hour).Unix()})
	for name, text := range map[string]string{
		good + ".jwt":              jwt + "\n",
		empty + ".jwt":             "",
		cut + ".jwt":               token(Token{Subject: cut})[:20],
		foreign + ".jwt":           jwt,
		old + ".jwt":               token(Token{Subject: old, Expires: 1}),
		newKey(t) + ".jwt.new":     "half of a",
		newKey(t) + ".jwt.deleted": "deleted",
		"notes.jwt":                "buy milk",
		"README":                   "hello",
	} {
		if err := os.WriteFile(filepath.Join(path, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var log bytes.Buffer
	d := openDir(t, path, DirOptions{Log: slog.New(slog.NewTextHandler(&log, nil))})
	var found []string
	if err := d.Each(func(key, text string) bool {
		if text != jwt {
			t.Errorf("%s: %q", key, text)
		}
		found = append(found, key)
		return true
	}); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(found, []string{good}) {
		t.Errorf("found %q, want %q", found, good)
	}
	for _, name := range []string{"notes.jwt", empty, cut, foreign} {
		if !strings.Contains(log.String(), name) {
			t.Errorf("the log does not name %s:\n%s", name, &log)
		}
	}
	if left, _ := filepath.Glob(filepath.Join(path, "*.new")); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
	if _, err := d.Fetch(t.Context(), cut); !errors.Is(err, ErrDamaged) {
		t.Errorf("a damaged one: %v", err)
	}
	save(t, d, token(Token{Subject: cut}), true)
}

// After a power cut at any moment, the directory has the old or the new JWT. It has the new one if
// Save had returned.
func TestDirSurvivesPowerCuts(t *testing.T) {
	key := newKey(t)
	one, two := token(Token{Subject: key, ID: "one"}), token(Token{Subject: key, ID: strings.Repeat("two", 500)})
	for seed := range uint64(40) {
		for cut := 1; ; cut++ {
			disk := simfs.New(seed)
			d := openDir(t, "/jwt", DirOptions{FS: disk})
			save(t, d, one, true)
			disk.CutAtNth(cut)
			_, err := d.Save(two)
			d = openDir(t, "/jwt", DirOptions{FS: disk.PowerCut()})
			got, readErr := d.Fetch(t.Context(), key)
			if readErr != nil || got != two && (got != one || err == nil) {
				t.Fatalf("seed %d, cut at operation %d: saved with %v, found %.60q, %v", seed, cut, err, got, readErr)
			}
			if err == nil {
				break
			}
		}
	}
}
