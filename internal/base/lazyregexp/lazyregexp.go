// Package lazyregexp compiles regular expressions at their first use. A compiled one takes about
// 10 KB, and most of the programs' expressions serve only a command or an error message.
package lazyregexp

import (
	"regexp"
	"sync"
)

// New returns a function that compiles expr once. Pass a literal: arch_test.go checks its syntax.
func New(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}
