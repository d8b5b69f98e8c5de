package frame

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"testing"
)

func TestFeaturesDoNotOverlap(t *testing.T) {
	set := token.NewFileSet()
	file, err := parser.ParseFile(set, "features.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	pkg, err := new(types.Config).Check("frame", set, []*ast.File{file}, nil)
	if err != nil {
		t.Fatal(err)
	}
	var taken uint64
	for _, name := range pkg.Scope().Names() {
		bits, _ := constant.Uint64Val(pkg.Scope().Lookup(name).(*types.Const).Val())
		if bits == 0 || taken&bits != 0 {
			t.Errorf("%s has no bits of its own: %#x", name, bits)
		}
		taken |= bits
	}
}
