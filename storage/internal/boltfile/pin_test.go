package boltfile

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
)

func TestPin(t *testing.T) {
	if err := pinned(); err != nil {
		t.Error(err)
	}
	if mod, err := os.ReadFile("../../../go.mod"); err != nil || !strings.Contains(string(mod), "go.etcd.io/bbolt "+pinnedVersion+"\n") {
		t.Errorf("go.mod does not require bbolt %s (%v)", pinnedVersion, err)
	}
	db := reflect.TypeFor[bbolt.DB]()
	for _, f := range []privateField{{db, "renamed", "int"}, {db, "rwlock", "sync.RWMutex"}, {db, "datasz.inner", "int"}} {
		if err := checkFields([]privateField{f}); err == nil || !strings.Contains(err.Error(), f.path) || !strings.Contains(err.Error(), pinnedVersion) {
			t.Errorf("%s as %s: got %v, want the field and the remedy", f.path, f.want, err)
		}
	}
}
