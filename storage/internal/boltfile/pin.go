package boltfile

import (
	"fmt"
	"reflect"
	"strings"
	"sync"

	"go.etcd.io/bbolt"
)

// pinnedVersion is the version of bbolt whose private fields begin.go and lengths.go use.
const pinnedVersion = "v1.5.1"

// privateField describes a private field of bbolt. Its path starts at a type and follows pointers
// and maps.
type privateField struct {
	of   reflect.Type
	path string
	want string // the field's expected reflect.Kind, or the name of its struct type
}

// privateFields lists every private field that this package uses. Do not add to it.
var privateFields = []privateField{
	{reflect.TypeFor[bbolt.DB](), "rwlock", "sync.Mutex"},
	{reflect.TypeFor[bbolt.DB](), "metalock", "sync.Mutex"},
	{reflect.TypeFor[bbolt.DB](), "mmaplock", "sync.RWMutex"},
	{reflect.TypeFor[bbolt.DB](), "datasz", "int"},
	{reflect.TypeFor[bbolt.Tx](), "root", "bbolt.Bucket"},
	{reflect.TypeFor[bbolt.Tx](), "meta", "*common.Meta"},
	{reflect.TypeFor[bbolt.Tx](), "meta.freelist", "uint64"},
	{reflect.TypeFor[bbolt.Bucket](), "InBucket", "*common.InBucket"},
	{reflect.TypeFor[bbolt.Bucket](), "InBucket.root", "uint64"},
	{reflect.TypeFor[bbolt.Bucket](), "buckets", "map[string]*bbolt.Bucket"},
	{reflect.TypeFor[bbolt.Bucket](), "nodes", "map[common.Pgid]*bbolt.node"},
	{reflect.TypeFor[bbolt.Bucket](), "nodes.unbalanced", "bool"},
	{reflect.TypeFor[bbolt.Bucket](), "nodes.parent", "*bbolt.node"},
	{reflect.TypeFor[bbolt.Bucket](), "nodes.pgid", "uint64"},
}

// pinned returns an error if a program that embeds Petiole has upgraded bbolt to a version with
// different private fields. Such a program compiles, but would panic in its first transaction.
var pinned = sync.OnceValue(func() error { return checkFields(privateFields) })

func checkFields(fields []privateField) error {
	for _, f := range fields {
		if t := f.find(); t == nil || t.String() != f.want && t.Kind().String() != f.want {
			return fmt.Errorf("this program is built with a version of bbolt whose %v has no field %s of type %s; "+
				"add \"replace go.etcd.io/bbolt => go.etcd.io/bbolt %s\" to its go.mod", f.of, f.path, f.want, pinnedVersion)
		}
	}
	return nil
}

// find returns the field's type, or nil if bbolt has no such field.
func (f privateField) find() reflect.Type {
	t := f.of
	for name := range strings.SplitSeq(f.path, ".") {
		for t.Kind() == reflect.Map || t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		if t.Kind() != reflect.Struct {
			return nil
		}
		field, ok := t.FieldByName(name)
		if !ok {
			return nil
		}
		t = field.Type
	}
	return t
}
