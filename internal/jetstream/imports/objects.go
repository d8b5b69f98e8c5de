package imports

import (
	"errors"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/replica"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// headerKeepDescribed marks a purge of an object's chunks. The hub skips it while an object consists
// of them. A client sends such a purge when its put times out, although the put may yet succeed.
const headerKeepDescribed = "Petiole-Keep-Described"

// KeepsDescribed reports whether the hub must skip a purge of subj while [Describes] reports true.
func KeepsDescribed(stream, subj string, header []byte) bool {
	_, chunks := chunksOf(stream, subj)
	_, asked := wire.HeaderValue(header, headerKeepDescribed)
	return chunks && asked
}

// Describes is [Describes] for the import.
func (s *Import) Describes(subj string) (bool, error) { return Describes(s.replica, subj) }

// Describes reports whether an object of the store consists of the chunks on the subject subj.
func Describes(r *replica.Replica, subj string) (bool, error) {
	o, err := objectOf(r, subj)
	return o.Chunks > 0, err
}

// objectOf returns the object that consists of the chunks on the subject subj, or the zero value.
func objectOf(r *replica.Replica, subj string) (none api.Object, _ error) {
	id, _ := chunksOf(r.ID.Name, subj)
	chunks, ok := r.Store.Subject(subj)
	descriptions := storage.Filter{Patterns: []string{strings.TrimSuffix(subj, "C."+id) + "M.>"}}
	for seq := chunks.First; ok; {
		m, err := r.Store.LoadNext(descriptions, seq)
		if errors.Is(err, storage.ErrEOF) {
			break
		} else if err != nil {
			return none, err
		}
		if o, ok := api.DescribedObject(m.Data); ok && o.NUID == id {
			return o, nil
		}
		seq = m.Seq + 1
	}
	return none, nil
}

// chunksOf returns the ID of an object's chunks if subj is their subject in the given stream.
func chunksOf(stream, subj string) (id string, ok bool) {
	bucket, isStore := strings.CutPrefix(stream, "OBJ_")
	id, ok = strings.CutPrefix(subj, "$O."+bucket+".C.")
	return id, ok && isStore && !storage.HasWildcard(subj)
}

func deletesObject(subj string, description []byte) bool {
	if !strings.HasPrefix(subj, "$O.") {
		return false
	}
	o, _ := api.DescribedObject(description)
	return o.Deleted
}
