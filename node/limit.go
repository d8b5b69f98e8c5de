package node

import "petiole/internal/jetstream"

// reservedFiles is the number of file descriptors that clients cannot use. They are reserved mainly
// for the store: without descriptors it could acknowledge nothing, and the program would have to
// exit.
const reservedFiles = 2 * jetstream.DefaultMaxOpenStores

// fewClients is the threshold for a warning: the program warns if the open-file limit leaves room
// for fewer clients than this.
const fewClients = 1000

// divideFiles splits the open-file limit between client connections and stream files. Streams may
// additionally use the file descriptors that clients leave unused.
func divideFiles(limit int) (clients, stores int) {
	kept := min(reservedFiles, limit/2)
	return limit - kept, max(kept/2, 1)
}
