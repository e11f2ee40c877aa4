<!DOCTYPE html>
<html lang="en">
<head><title>web.yaml</title></head>
