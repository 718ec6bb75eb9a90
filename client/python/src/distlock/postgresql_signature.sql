{schema}.distlock_guard({table}, text, text, text, text)
