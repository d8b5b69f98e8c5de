package formats

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"petiole/internal/jetstream/command"
	"petiole/storage/metadb"
)

// released is the store format of the predecessor. A release raises it, and moves its additions to the two
// lists below. Until then nothing may be added to them.
const released = metadb.Oldest

func isReleasedKind(k command.Kind) bool {
	return k <= 20 || 32 <= k && k <= 35 || 64 <= k && k <= 73 || 96 <= k && k <= 99 || k == 104 || 110 <= k && k <= 112
}

var releasedVersions = strings.Fields(`
	metadb.firstFormat=1 wal.formatVersion=2 boltpages.version=2 spill.Version=1
	msgstore.version=2 msgstore.firstVersion=2 msgstore.snapshotVersion=1 msgstore.highWaterVersion=1
	backup.positionsFormat=1 backup.stateFormat=1 command.copyPositionVersion=2
	stream.deliveriesVersion=1 stream.holdsVersion=1 stream.removalsVersion=1 stream.ttlsVersion=1 stream.agesVersion=2
	consumer.snapshotVersion=1 mqttsession.sessionVersion=1 export.stateVersion=1 reduce.stateVersion=1
	msgstore.compressedVersion=3`)

// newVersions gives the store format of each version of stored state that is newer than released.
var newVersions = map[string]int{"msgstore.newestVersion=5": metadb.Stamps}

const remedy = "give it a new store format, and write it only if Limit.Allows that: the fallback of a trial cannot read it"

var module = os.DirFS("../../..")

// parse returns the files below a directory, without tests.
func parse(t *testing.T, positions *token.FileSet, dir string) (files []*ast.File) {
	t.Helper()
	err := fs.WalkDir(module, dir, func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(module, name)
		if err != nil {
			return err
		}
		f, err := parser.ParseFile(positions, name, text, parser.SkipObjectResolution)
		files = append(files, f)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestEachKindHasAFormat(t *testing.T) {
	positions, kinds := token.NewFileSet(), 0
	withoutImports := types.Config{IgnoreFuncBodies: true, Error: func(error) {}}
	pkg, _ := withoutImports.Check("command", positions, parse(t, positions, "internal/jetstream/command"), nil)
	for _, name := range pkg.Scope().Names() {
		c, ok := pkg.Scope().Lookup(name).(*types.Const)
		if !ok || c.Type().String() != "command.Kind" || name == "KindInvalid" || !c.Exported() && strings.HasSuffix(name, "End") {
			continue
		}
		kinds++
		n, _ := constant.Uint64Val(c.Val())
		if k := command.Kind(n); OfKind(k) > metadb.Newest || isReleasedKind(k) != (OfKind(k) <= released) {
			t.Errorf("%s has no format of its own in OfKind; %s", name, remedy)
		}
	}
	if kinds < 40 {
		t.Errorf("found only %d kinds", kinds)
	}
}

func TestEachStateVersionHasAFormat(t *testing.T) {
	found := map[string]bool{}
	for _, dir := range []string{"storage", "internal/jetstream", "sync/reduce", "internal/fleet/names", "sync/export", "sync/imports", "sync/live", "sync/budget"} {
		for _, f := range parse(t, token.NewFileSet(), dir) {
			if f.Name.Name != "natsformat" { // nats-server's formats, which no store of ours has
				addVersions(found, f)
			}
		}
	}
	for _, v := range slices.Sorted(maps.Keys(found)) {
		if format := newVersions[v]; !slices.Contains(releasedVersions, v) && (format <= released || format > metadb.Newest) {
			t.Errorf("%s has no format in newVersions; %s", v, remedy)
		}
	}
	if len(found) < 20 {
		t.Errorf("found only %v", found)
	}
}

var versionName = regexp.MustCompile(`(?i)version|format`)

// addVersions adds the numbers that a file declares under such a name.
func addVersions(to map[string]bool, f *ast.File) {
	for n := range ast.Preorder(f) {
		spec, ok := n.(*ast.ValueSpec)
		if !ok {
			continue
		}
		for i, value := range spec.Values {
			if number, ok := value.(*ast.BasicLit); ok && number.Kind == token.INT && versionName.MatchString(spec.Names[i].Name) {
				to[fmt.Sprintf("%s.%s=%s", f.Name, spec.Names[i], number.Value)] = true
			}
		}
	}
}
