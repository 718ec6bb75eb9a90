import subprocess

from django.db import migrations


class Migration(migrations.Migration):
    operations = [
        migrations.RunSQL("CREATE TABLE orders (id INTEGER)"),
        migrations.RunPython(lambda *_: subprocess.check_call(["work", "migration"])),
    ]
