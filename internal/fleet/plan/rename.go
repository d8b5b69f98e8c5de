package plan

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"petiole/internal/base/lazyregexp"
)

// This file has the rules for imports that have another name at the edge.

// Name returns the name of the import's stream at the edge.
func (i Import) Name() string { return cmp.Or(i.As, i.Stream) }

// Renamed reports whether the edge's stream has another name than the hub's.
func (i Import) Renamed() bool { return i.Name() != i.Stream }

// SetName sets As. A bucket's name may have the prefix of its stream or not.
func (i *Import) SetName(name string) {
	if name != "" && strings.HasPrefix(i.Stream, BucketPrefix) {
		name = BucketPrefix + strings.TrimPrefix(name, BucketPrefix)
	}
	i.As = name
	if !i.Renamed() {
		i.As = ""
	}
}

// AtEdge returns the import as the edge's clients see it. A bucket's subjects follow its name.
func (i Import) AtEdge() Import {
	i.Stream, i.As = i.Name(), ""
	return i
}

// ImportNamed matches the import that has this name at the edge.
func ImportNamed(name string) func(Import) bool {
	return func(i Import) bool { return i.Name() == name }
}

// bucketName matches the streams of the buckets that clients can open.
var bucketName = lazyregexp.New(`^KV_[\w-]+$`)

func (i Import) validateName() error {
	switch isBucket := strings.HasPrefix(i.Stream, BucketPrefix); {
	case !i.Renamed():
		return nil
	case strings.HasPrefix(i.Stream, objectPrefix):
		return errors.New("an object store cannot have another name, because each object names its store; remove `as`")
	case i.Deliver:
		return errors.New("an import that delivers cannot have another name; remove `as`, because subscribers do not see the stream's name")
	case isBucket && !bucketName().MatchString(i.As):
		return fmt.Errorf("%.300q is not a bucket's name; use only letters, digits, - and _ in `as`", strings.TrimPrefix(i.As, BucketPrefix))
	case !isBucket && (HasKeys(i.As) || strings.HasPrefix(i.As, "$")):
		return errors.New("names that begin with KV_, OBJ_ or $ are not for ordinary streams; choose another name in `as`")
	}
	return checkStream(i.As)
}

// ConflictCause returns a clause that says why two entries conflict, or "" if their texts show that.
func ConflictCause[E Entry[E]](a, b E) string {
	x, _ := any(a).(Import)
	if y, ok := any(b).(Import); ok && x.Stream != y.Stream {
		return fmt.Sprintf(", because both have the name %s at the edge", y.Name())
	}
	return ""
}
