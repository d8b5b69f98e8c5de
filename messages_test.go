package petiole_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// messageArgument gives the position of the message for each method that logs. The names with a
// package pass their argument on.
var messageArgument = map[string]int{
	"Info": 0, "Warn": 0, "Error": 0, "InfoContext": 1, "WarnContext": 1, "ErrorContext": 1, "Log": 2, "LogAttrs": 2,
	"mqtt.warn": 0, "leafnode.drop": 1, "link.fail": 1, "link.refuse": 2,
}

// harmless lists the parts of messages that are not constants, but never hold a subject or a secret.
var harmless = []string{
	// These choose among constants.
	"node n.program.Program.String()", "export fleet.HubDamaged.Text()", "export fleet.Cause(c).Text()", "mqtt dropTexts[cause]",
	"service sender", "service stopReason(reason)", "service why.remedy",
	"node l.announcement", // nats-server's line with a listener's address, which launchers wait for; a deny list cuts the address
	"broker dir",          // a trace, which never crosses
}

// An edge with a deny list sends the messages of its log to the hub, but no attribute that is text.
// So whatever varies must be an attribute.
func TestLogMessagesAreConstants(t *testing.T) {
	all, positions := packages(t), token.NewFileSet()
	edge := all[slices.IndexFunc(all, func(p pkg) bool { return p.ImportPath == module+"/leaf" })]
	var files []*ast.File
	constants := map[string]bool{}
	for _, p := range all {
		if p.ImportPath != edge.ImportPath && !slices.Contains(edge.Deps, p.ImportPath) {
			continue
		}
		for _, name := range slices.Concat(p.GoFiles, p.IgnoredGoFiles) {
			if strings.HasSuffix(name, "_test.go") {
				continue
			}
			f, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, f)
			addConstants(constants, f)
		}
	}
	checked := 0
	for _, f := range files {
		for _, decl := range f.Decls {
			s := scope{f.Name.Name, decl, constants}
			for n := range ast.Preorder(decl) {
				if message := s.message(n); message != nil {
					checked++
					if !s.constant(message, nil) {
						t.Errorf("%s: the log message %s is not a constant: move what varies to an attribute", positions.Position(n.Pos()), types.ExprString(message))
					}
				}
			}
		}
	}
	if checked < 100 {
		t.Errorf("found only %d messages", checked)
	}
}

func addConstants(to map[string]bool, f *ast.File) {
	for _, decl := range f.Decls {
		if d, ok := decl.(*ast.GenDecl); ok && d.Tok == token.CONST {
			for _, spec := range d.Specs {
				for _, name := range spec.(*ast.ValueSpec).Names {
					to[f.Name.Name+"."+name.Name] = true
				}
			}
		}
	}
}

// scope is a declaration in a package.
type scope struct {
	pkg       string
	decl      ast.Decl
	constants map[string]bool
}

// message returns the message if n is a call that logs.
func (s scope) message(n ast.Node) ast.Expr {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return nil
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return nil
	}
	name, receiver := method.Sel.Name, strings.ToLower(types.ExprString(method.X))
	if name == "NewLogLogger" && types.ExprString(call.Args[1]) != "slog.LevelDebug" {
		return call // it makes any text a message
	}
	if receiver == "http" || name == "Info" && receiver != "l" && !strings.Contains(receiver, "log") {
		return nil
	}
	if s.pkg == "launcher" && name == "Warn" { // it prints an error before there is a log
		return nil
	}
	for _, key := range []string{name, s.pkg + "." + name} {
		if i, ok := messageArgument[key]; ok && i < len(call.Args) {
			return call.Args[i]
		}
	}
	return nil
}

// constant reports whether x is made of constants. assumed names the variables that are being checked.
func (s scope) constant(x ast.Expr, assumed []string) bool {
	text := types.ExprString(x)
	if s.constants[text] || s.constants[s.pkg+"."+text] || slices.Contains(harmless, s.pkg+" "+text) || slices.Contains(assumed, text) {
		return true
	}
	switch x := x.(type) {
	case *ast.BasicLit:
		return true
	case *ast.BinaryExpr:
		return s.constant(x.X, assumed) && s.constant(x.Y, assumed)
	case *ast.Ident:
		return s.onlyConstants(text, append(assumed, text))
	}
	return false
}

// onlyConstants reports whether a variable gets nothing but constants.
func (s scope) onlyConstants(variable string, assumed []string) (defined bool) {
	if fn, ok := s.decl.(*ast.FuncDecl); ok {
		_, defined = messageArgument[s.pkg+"."+fn.Name.Name] // its callers are checked
	}
	for n := range ast.Preorder(s.decl) {
		assign, ok := n.(*ast.AssignStmt)
		if !ok {
			continue
		}
		for i, left := range assign.Lhs {
			if types.ExprString(left) != variable {
				continue
			}
			if len(assign.Rhs) != len(assign.Lhs) || !s.constant(assign.Rhs[i], assumed) {
				return false
			}
			defined = defined || assign.Tok == token.DEFINE
		}
	}
	return defined
}
