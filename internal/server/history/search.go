package history

// search is a query within one transaction.
type search struct {
	Query
	txn       *txn
	prefix    []byte // of the keys
	behind    bool   // the file is out of date, so open entries may have ended
	timeLimit *timeLimit
}

func (s *search) overlaps(start, end int64) bool {
	return start <= s.Until && (end > s.Since || end == s.Since && (!s.Instant || end == forever))
}
