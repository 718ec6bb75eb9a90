databaseChangeLog:
  - changeSet:
      id: orders
      author: shop
      changes:
        - sql: {sql: CREATE TABLE orders (id INTEGER)}
        - executeCommand: {executable: work, args: [{arg: {value: migration}}]}
