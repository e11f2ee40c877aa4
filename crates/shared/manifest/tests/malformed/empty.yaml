# nothing here
---
---
