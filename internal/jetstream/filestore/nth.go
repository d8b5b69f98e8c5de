package filestore

// NthLast implements storage.Store.
func (f *Store) NthLast(pattern string, n uint64) (seq uint64, err error) {
	err = f.With(func(st Backing) (err error) { seq, err = st.NthLast(pattern, n); return err })
	return seq, err
}
